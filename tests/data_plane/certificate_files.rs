//! Certificate, key and CA files that are replaced while a sidecar runs.

use std::fs;
use std::process::Command;

use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, tls, wait};

use crate::sidecar::LIMIT;

const CA: &str = "consul-agent-ca.pem";
const CERTIFICATE: &str = "dc1-cli-consul-0.pem";
const KEY: &str = "dc1-cli-consul-0-key.pem";

#[test]
fn replaced_files_are_used_and_unusable_ones_are_not() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [own, renewed] = [directories[0].path(), directories[1].path()];
    tls::certificates(own);
    tls::certificates(renewed);
    let settings = format!(
        "tls {{\n https {{\n verify_incoming = true\n ca_file = \"{0}/{CA}\"\n cert_file = \
         \"{0}/dc1-server-consul-0.pem\"\n key_file = \"{0}/dc1-server-consul-0-key.pem\"\n }}\n}}",
        renewed.display()
    );
    let port = free_port().to_string();
    let node = Node::dev_with(&["-hcl", &settings, "-https-port", &port]);
    let mut command = Command::new(binaries::sidecar());
    command.args(["--control", &format!("https://127.0.0.1:{port}")]);
    command.args([
        "--service",
        "web",
        "--port",
        "1",
        "--address",
        "127.0.0.1",
        "--ttl",
        "2s",
    ]);
    for (variable, file) in [
        ("CONSUL_CACERT", CA),
        ("CONSUL_CLIENT_CERT", CERTIFICATE),
        ("CONSUL_CLIENT_KEY", KEY),
    ] {
        command.env(variable, own.join(file));
    }
    let sidecar = Process::start(&mut command);
    let is_registered = |node: &Node| {
        node.http
            .get("/v1/catalog/service/web")
            .json()
            .get(0)
            .is_some()
    };
    wait::until_true("the failure with another CA's files", LIMIT, || {
        sidecar.stderr().contains("not registered")
    });
    assert!(!is_registered(&node));

    let first_key = fs::read(own.join(KEY)).unwrap();
    for file in [CA, CERTIFICATE, KEY] {
        fs::copy(renewed.join(file), own.join(file)).unwrap();
    }
    wait::until_true("the registration with the new files", LIMIT, || {
        is_registered(&node)
    });

    fs::write(own.join(KEY), first_key).unwrap();
    let node = node.killed_and_started_in_place();
    wait::until_true(
        "the registration despite a key that does not fit",
        LIMIT,
        || is_registered(&node),
    );
    wait::until_true("the warning", LIMIT, || {
        sidecar
            .stderr()
            .contains("could not use the changed TLS files")
    });
}
