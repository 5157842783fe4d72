//! TLS as operators configure it: certificates created by the program itself, HTTPS beside HTTP,
//! and certificates replaced while the node runs.

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use callboard_tests::binaries;
use callboard_tests::node::Node;
use callboard_tests::tls::certificates;
use callboard_tests::wait;

/// The node checks the files every ten seconds; the machine may be busy.
const RELOAD_MAX: Duration = Duration::from_secs(60);

fn run(folder: &Path, arguments: &[&str]) -> Output {
    Command::new(binaries::control())
        .current_dir(folder)
        .args(arguments)
        .output()
        .expect("starting the program succeeds")
}

/// A node that serves HTTPS with the certificates in a directory.
fn node(folder: &Path, more: &str) -> Node {
    let config = folder.join("tls.hcl");
    let file = |name: &str| folder.join(name).display().to_string();
    let text = format!(
        "ports {{ https = 0 }}\ntls {{\n  https {{\n    ca_file = {:?}\n    cert_file = {:?}\n    \
         key_file = {:?}\n    {more}\n  }}\n}}\n",
        file("consul-agent-ca.pem"),
        file("dc1-server-consul-0.pem"),
        file("dc1-server-consul-0-key.pem"),
    );
    std::fs::write(&config, text).expect("writing the configuration succeeds");
    Node::dev_with(&["-config-file", &config.display().to_string()])
}

/// Runs a command over HTTPS that trusts the CA in a directory. Returns its output or its error.
fn ask(port: u16, trusted: &Path, arguments: &[&str], more: &[&str]) -> Result<String, String> {
    let address = format!("https://127.0.0.1:{port}");
    let ca = trusted.join("consul-agent-ca.pem").display().to_string();
    let connection = ["-http-addr", &address, "-ca-file", &ca];
    // Flags go first, because everything after a key is a value.
    let (command, words) = arguments.split_at(arguments.len().min(2));
    let output = run(trusted, &[command, &connection, more, words].concat());
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn certificates_are_replaced_while_the_node_runs() {
    let served = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let other = tempfile::tempdir().expect("creating a temporary directory succeeds");
    certificates(served.path());
    certificates(other.path());
    let before = tempfile::tempdir().expect("creating a temporary directory succeeds");
    std::fs::copy(
        served.path().join("consul-agent-ca.pem"),
        before.path().join("consul-agent-ca.pem"),
    )
    .expect("copied");
    let node = node(served.path(), "");
    let port = node.https_port();
    assert!(
        ask(port, before.path(), &["members"], &[])
            .expect("the command succeeds")
            .contains("n1")
    );
    let refused = ask(port, other.path(), &["members"], &[])
        .expect_err("the certificate is of another authority");
    assert!(refused.contains("certificate"), "{refused}");
    let name = ["-tls-server-name", "server.dc1.consul"];
    ask(port, before.path(), &["members"], &name).expect("the certificate is valid for this name");
    let name = ["-tls-server-name", "server.dc2.consul"];
    ask(port, before.path(), &["members"], &name)
        .expect_err("the certificate is not valid for this name");

    // Only the certificate is replaced: it does not match the key, and the node continues with the
    // old pair.
    let copy = |name: &str| {
        std::fs::copy(other.path().join(name), served.path().join(name))
            .expect("copying the file succeeds");
    };
    copy("dc1-server-consul-0.pem");
    wait::until_true("the mismatch to be logged", RELOAD_MAX, || {
        node.process
            .stderr()
            .contains("new certificates are invalid; keeping the old ones")
    });
    ask(port, before.path(), &["members"], &[]).expect("the old pair is still in use");

    copy("dc1-server-consul-0-key.pem");
    copy("consul-agent-ca.pem");
    wait::until_true("the new certificate to be in use", RELOAD_MAX, || {
        ask(port, other.path(), &["members"], &[]).is_ok()
    });
    ask(port, before.path(), &["members"], &[])
        .expect_err("the new certificate is of another authority");
    assert!(node.process.stderr().contains("certificates reloaded"));
}

#[test]
fn verify_incoming_requires_a_client_certificate() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    certificates(folder.path());
    let node = node(
        folder.path(),
        "verify_incoming = true\n    tls_min_version = \"TLSv1_3\"",
    );
    let port = node.https_port();
    ask(port, folder.path(), &["members"], &[])
        .expect_err("a client without a certificate is refused");
    let own = [
        "-client-cert",
        "dc1-cli-consul-0.pem",
        "-client-key",
        "dc1-cli-consul-0-key.pem",
    ];
    ask(port, folder.path(), &["kv", "put", "a", "b"], &own)
        .expect("the client certificate is accepted");
    assert_eq!(
        ask(port, folder.path(), &["kv", "get", "a"], &own)
            .expect("reading the key succeeds")
            .trim(),
        "b"
    );
    assert_eq!(
        node.http.get("/v1/kv/a?raw").text(),
        "b",
        "HTTP and HTTPS serve the same registry"
    );
}
