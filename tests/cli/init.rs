//! `init` refuses a change that could not work, before it asks a server. `tests/install` changes a
//! running cluster.

use std::fs;
use std::path::Path;
use std::process::Command;

use callboard_tests::member;
use callboard_tests::process::succeed;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use serde_json::Value;

use crate::run::{command_at, finish};

#[track_caller]
fn check(folder: &Path, line: &str, code: i32, part: &str) {
    let mut command = command_at("unix:///nonexistent", &format!("init {line}"));
    let output = finish(command.current_dir(folder));
    assert!(
        output.code == code && (output.stdout.contains(part) || output.stderr.contains(part)),
        "{line}: {output:?}"
    );
}

#[test]
fn a_host_that_cannot_work_is_refused_with_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    for (line, code, part) in [
        (
            "-prometheus",
            1,
            "name the directory that `callboard init` created",
        ),
        ("local", 0, "Created"),
        (
            "-client s1=192.0.2.9 local",
            2,
            "the loopback address 127.0.0.1",
        ),
        ("-server s1=192.0.2.1", 0, "callboard site apply"),
        ("-client s1=192.0.2.1", 5, "is the address of s1"),
        ("-client S1=192.0.2.9", 5, "cluster/s1 exists"),
        ("-client s1=2001:db8::1", 2, "another IP version"),
        (
            "-client s1=192.0.2.9 -client s1=192.0.2.10",
            2,
            "-client is repeated",
        ),
        (
            "-client s1=192.0.2.9 -datacenter dc2",
            2,
            "cannot be used with",
        ),
        ("-remove", 2, "-host"),
        ("-host s1", 2, "-remove"),
        ("-remove -host s1", 2, "no server left"),
    ] {
        check(folder.path(), line, code, part);
    }
}

#[test]
fn the_directory_of_a_cluster_gets_no_second_one_by_surprise() {
    let folder = tempfile::tempdir().unwrap();
    check(folder.path(), "-- one", 0, "Created one");
    let cluster = folder.path().join("one");
    for (line, code, part) in [
        // Only a server that is added to this cluster could have this fault.
        ("-server s4=192.0.2.4", 2, "loopback address 127.0.0.1"),
        ("-server s4=192.0.2.4 -datacenter dc1", 2, "loopback"),
        ("-server s1=192.0.2.4", 5, "init -remove -host s1"),
        (
            "-server s4=192.0.2.4 -datacenter dc2",
            5,
            "that of a cluster",
        ),
        ("-kubernetes", 5, "that of a cluster"),
        ("", 5, "that of a cluster"),
    ] {
        check(&cluster, line, code, part);
    }
    assert!(!cluster.join("cluster").exists());
    check(folder.path(), "-server s4=192.0.2.4 one", 2, "loopback");

    check(&cluster, "-server s4=192.0.2.4 ../two", 0, "Created ../two");
    let secondary = "-primary . -datacenter dc2 -server t1=192.0.2.4";
    check(&cluster, secondary, 0, "Created cluster");
}

#[test]
#[ignore = "needs bash: cargo verify"]
fn the_environment_is_read_in_the_directory_or_with_bash_from_anywhere() {
    let folder = tempfile::tempdir().unwrap();
    check(folder.path(), "", 0, "Created");
    for (shell, read) in [
        ("sh", "cd cluster; . ./env.sh"),
        ("bash", "cd cluster; . ./env.sh"),
        ("bash", ". cluster/env.sh"),
    ] {
        let script =
            format!(r#"{read}; cd /; cat "$CALLBOARD_CACERT" "$CALLBOARD_HTTP_TOKEN_FILE""#);
        let mut command = Command::new(callboard_tests::needs::program(shell));
        let printed = succeed(command.args(["-c", &script]).current_dir(&folder));
        assert!(printed.contains("BEGIN CERTIFICATE"), "{shell}: {read}");
    }
}

fn certificate_in_secret(cluster: &Path) -> String {
    let text = fs::read_to_string(cluster.join("secret.json")).expect("init has written it");
    let secret: Value = serde_json::from_str(&text).expect("it is JSON");
    member::text(&secret["stringData"]["server.pem"])
}

/// Asserts that a client accepts the certificate for each of the names, separated by spaces.
#[track_caller]
fn assert_valid_for(pem: &str, names: &str) {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).expect("it is PEM");
    let certificate = ParsedCertificate::try_from(&der).expect("it is a certificate");
    for name in names.split(' ') {
        let name = ServerName::try_from(name).expect("it is a name or an address");
        assert_eq!(verify_server_name(&certificate, &name), Ok(()));
    }
}

#[test]
fn the_certificate_for_kubernetes_names_the_services_and_keeps_added_names() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = folder.path().join("cluster");
    let line = "-kubernetes -helm-namespace infra -helm-release cb -additional-dnsname A.example.";
    check(folder.path(), line, 0, "helm -n infra install cb ");
    let first = "cb cb.infra cb.infra.svc cb-server.infra.svc.cluster.local a.example 127.0.0.1";
    assert_valid_for(&certificate_in_secret(&cluster), first);

    check(
        &cluster,
        "-renew -additional-ipaddress 192.0.2.7",
        0,
        "Renewed",
    );
    check(&cluster, "-renew", 0, "Renewed");
    assert_valid_for(
        &certificate_in_secret(&cluster),
        &format!("{first} 192.0.2.7"),
    );

    // As an earlier release has written it.
    fs::remove_file(cluster.join("server-names.txt")).unwrap();
    check(&cluster, "-renew", 0, "Renewed");
    assert_valid_for(
        &certificate_in_secret(&cluster),
        "callboard-server.callboard.svc",
    );
}

#[test]
fn servers_on_hosts_get_further_names_and_others_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = folder.path().join("cluster");
    let line = "-additional-dnsname *.example.com -additional-ipaddress 2001:db8::7";
    check(folder.path(), line, 0, "Created");
    let certificate = fs::read_to_string(cluster.join("s1/server.pem")).unwrap();
    assert_valid_for(&certificate, "a.example.com 2001:db8::7");

    for (line, part) in [
        (
            "-additional-dnsname b.example:8501 new",
            "accepted: a DNS name",
        ),
        ("-additional-dnsname 192.0.2.7 new", "-additional-ipaddress"),
        ("-helm-release cb new", "belong to -kubernetes"),
        ("-renew -helm-release cb", "belong to -kubernetes"),
        (
            "-server s2=127.0.0.2 -additional-dnsname b.example",
            "by a renewal",
        ),
        ("-prometheus -additional-dnsname b.example", "by a renewal"),
    ] {
        check(&cluster, line, 2, part);
    }
}
