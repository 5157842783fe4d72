//! Envoy verifies the agent from which it takes its key, and the agent verifies Envoy's token.

use callboard_tests::member::LONG;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::Process;
use callboard_tests::{tls, wait};
use serde_json::json;

use super::stage::{Envoy, command, register};
use crate::free_port;

const ACCEPTED: &str = "listener_manager.listener_added";
const WRONG_CHAIN: &str = "local_agent.ssl.fail_verify_error";
const WRONG_NAME: &str = "local_agent.ssl.fail_verify_san";

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn every_tls_setting_applies_to_the_connection_to_the_agent() {
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let file = |name: &str| directory.path().join(name);
    for name in ["own", "other"] {
        std::fs::create_dir(file(name)).expect("creating the directory succeeds");
        tls::certificates(&file(name));
        std::fs::copy(
            file(name).join("consul-agent-ca.pem"),
            file(name).with_extension("pem"),
        )
        .expect("the CA exists");
    }
    let plain = free_port();
    let secure = free_port();
    let config = json!({
        "ports": {"grpc_tls": secure},
        "tls": {
            "grpc": {
                "ca_file": file("own.pem"),
                "verify_incoming": true,
                "tls_min_version": "TLSv1_3",
                "cert_file": file("own/dc1-server-consul-0.pem"),
                "key_file": file("own/dc1-server-consul-0-key.pem"),
            },
        },
    });
    std::fs::write(file("node.json"), config.to_string())
        .expect("writing the configuration succeeds");
    let node = Node::dev_with(&[
        "-grpc-port",
        &plain.to_string(),
        "-config-file",
        &file("node.json").to_string_lossy(),
    ]);
    register(&node.http, "api", free_port(), json!({}));
    let with = |settings: &str| {
        let mut command = command(&node.http, "api");
        command
            .current_dir(directory.path())
            .args(["-client-cert", "own/dc1-cli-consul-0.pem"]);
        command.env("CONSUL_CLIENT_KEY", "own/dc1-cli-consul-0-key.pem");
        for word in settings.split(' ') {
            match word.split_once('=') {
                Some((name, value)) => command.env(name, value),
                None => command.arg(word),
            };
        }
        command
    };
    for (settings, outcome) in [
        ("-ca-file other.pem", WRONG_CHAIN),
        ("-ca-file own.pem", ACCEPTED),
        ("-ca-path own -tls-server-name server.dc1.consul", ACCEPTED),
        (
            &format!("CONSUL_CACERT=own.pem -grpc-addr localhost:{secure}"),
            ACCEPTED,
        ),
        ("-ca-file other.pem CONSUL_GRPC_CACERT=own.pem", ACCEPTED),
        ("-ca-file own.pem -grpc-ca-path other", WRONG_CHAIN),
        (
            "-grpc-ca-file own.pem CONSUL_TLS_SERVER_NAME=elsewhere",
            WRONG_NAME,
        ),
        (
            &format!("SSL_CERT_FILE=other.pem -grpc-addr https://127.0.0.1:{secure}"),
            WRONG_CHAIN,
        ),
        ("CONSUL_HTTP_SSL_VERIFY=false", ACCEPTED),
    ] {
        println!("{settings}");
        let envoy = Envoy::run(&mut with(settings));
        envoy.until(outcome, 1);
        assert_eq!(
            envoy.stat("local_agent.ssl.handshake") > 0,
            outcome == ACCEPTED,
            "{settings}"
        );
    }
    let mut refused = Process::start(&mut with(&format!(
        "-bootstrap -grpc-ca-file own.pem -grpc-addr 127.0.0.1:{plain}"
    )));
    assert!(
        !refused.wait(LONG).success() && refused.stderr().contains("has no TLS"),
        "{}",
        refused.stderr()
    );
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn the_key_of_a_service_needs_the_permission_to_write_it() {
    let acl = format!(
        r#"acl {{ enabled = true, default_policy = "deny", tokens {{ initial_management = "{MANAGEMENT}", agent = "{MANAGEMENT}" }} }}"#
    );
    let port = free_port();
    let node = Node::dev_with(&["-grpc-port", &port.to_string(), "-hcl", &acl]);
    let http = node.http.with_token(MANAGEMENT);
    register(&http, "api", free_port(), json!({}));
    let [own, other] = ["api", "web"].map(|service| {
        let token = http
            .put_json(
                "/v1/acl/token",
                &json!({"ServiceIdentities": [{"ServiceName": service}]}),
            )
            .json();
        let token = token["SecretID"].as_str().expect("a token has a secret");
        Envoy::run(command(&http, "api").args([
            "-token",
            token,
            "-grpc-addr",
            &format!("127.0.0.1:{port}"),
        ]))
    });
    own.until(ACCEPTED, 1);
    own.until_config_has("private_key");
    wait::until_true("the refusal", LONG, || {
        other.process.stderr().contains("service:write")
    });
    assert!(!other.config().contains("private_key"));
}
