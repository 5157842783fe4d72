//! The HTTPS port, checked by `testssl.sh`: protocols, cipher suites, certificates and known
//! attacks. No finding may have a severity above `LOW`.

use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::needs;
use callboard_tests::node::Node;
use serde_json::Value;

use crate::page::Client;

#[test]
#[ignore = "needs testssl: cargo verify long clients"]
fn long_the_https_port_has_no_finding_above_low() {
    let program = needs::program("testssl");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    // The tool requires a revocation list for every certificate, so this one contains its address.
    for arguments in [
        &["tls", "ca", "create"][..],
        &[
            "tls",
            "cert",
            "create",
            "-server",
            "-crl-url",
            "http://127.0.0.1/authority.crl",
        ],
    ] {
        let made = Command::new(binaries::control())
            .current_dir(folder.path())
            .args(arguments)
            .output();
        assert!(
            made.expect("starting the program succeeds")
                .status
                .success(),
            "{arguments:?}"
        );
    }
    let file = |name: &str| folder.path().join(name).display().to_string();
    let config = serde_json::json!({
        "ports": {"https": 0},
        "tls": {"https": {
            "cert_file": file("dc1-server-consul-0.pem"),
            "key_file": file("dc1-server-consul-0-key.pem"),
        }},
    });
    std::fs::write(file("tls.json"), config.to_string())
        .expect("writing the configuration succeeds");
    let node = Node::dev_with(&["-config-file", &file("tls.json")]);
    let said = Command::new(program)
        .args([
            "--quiet",
            "--color",
            "0",
            "--warnings",
            "batch",
            "--ip",
            "one",
        ])
        .args([
            "--add-ca",
            &file("consul-agent-ca.pem"),
            "--jsonfile",
            &file("found.json"),
        ])
        .arg(format!("localhost:{}", node.https_port()))
        .output()
        .expect("starting testssl.sh succeeds");
    let said = String::from_utf8_lossy(&said.stdout).into_owned();
    let found = std::fs::read_to_string(file("found.json"))
        .unwrap_or_else(|error| panic!("{error}: {said}"));
    let found: Vec<Value> =
        serde_json::from_str(&found).unwrap_or_else(|error| panic!("{error}: {found}"));
    assert!(found.len() > 100, "the report is complete: {said}");
    let harmless = ["OK", "INFO", "LOW", "WARN", "DEBUG"];
    let worse: Vec<&Value> = found
        .iter()
        .filter(|one| !harmless.contains(&one["severity"].as_str().unwrap_or_default()))
        .collect();
    assert!(worse.is_empty(), "{worse:#?}");
    let mut client = Client::new("testssl.sh");
    client.did("reports no finding above the severity `LOW` for the HTTPS port");
    client.hold();
}
