//! Requests, DNS questions, health checks and commands. `compare.py` runs the cases of each part,
//! and `differences.txt` lists the known differences with their reasons.

use std::process::Command;

use callboard_tests::consul::Consul;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::{binaries, needs, tools};

fn compare(part: &str, flags: &[&str]) {
    let [python, ..] = ["python3", "dig", "openssl"].map(needs::program);
    let directory = tempfile::tempdir().expect("creating a directory succeeds");
    let roots = directory.path().join("roots.pem");
    let dns = free_port();
    let consul = Consul::adjusted(|it| {
        it.args(flags)
            .arg(format!("-dns-port={dns}"))
            .env("SSL_CERT_FILE", &roots)
    });
    let node = Node::from_command(
        Node::command(None, &[])
            .args(flags)
            .env("SSL_CERT_FILE", &roots),
        None,
    );
    let mut script = Command::new(python);
    script
        .current_dir(&directory)
        .arg("-B")
        .arg(crate::file("differential/compare.py"))
        .arg(part);
    script
        .arg(tools::CONSUL.program())
        .args([consul.http.address.to_string(), format!("127.0.0.1:{dns}")]);
    script.arg(binaries::control()).args([
        node.http.address.to_string(),
        node.dns().address.to_string(),
    ]);
    let output = script.output().expect("starting Python succeeds");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn responses_differ_only_as_listed() {
    compare(
        "api",
        &[r#"-hcl=primary_datacenter="dc1" acl { enabled=true default_policy="allow" }"#],
    );
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn dns_answers_differ_only_as_listed() {
    compare("questions", &[]);
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn health_checks_differ_only_as_listed() {
    compare("checks", &[]);
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn commands_differ_only_as_listed() {
    compare("commands", &[]);
}
