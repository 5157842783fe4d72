//! A client agent has a certificate of the mesh's CA, but is not a service: no intention and no
//! default admits it.

use callboard_tests::member::{LONG, Member};
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::tls::certificates;
use callboard_tests::wait;
use serde_json::{Value, json};

use super::caller::Caller;
use super::enforcer::{Enforcer, Kind, until};

async fn refuses_an_agent(kinds: &[Kind], protocol: &str, default: &str) {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    certificates(folder);
    let ca_file = folder.join("consul-agent-ca.pem");
    let server = json!({
        "ca_file": ca_file, "cert_file": folder.join("dc1-server-consul-0.pem"),
        "key_file": folder.join("dc1-server-consul-0-key.pem"), "verify_incoming_rpc": true,
        "auto_encrypt": {"allow_tls": true}, "default_intention_policy": default,
    });
    let node = Node::dev_with(&[
        "-grpc-port",
        &free_port().to_string(),
        "-hcl",
        &server.to_string(),
    ]);
    let gossip = format!(
        "127.0.0.1:{}",
        node.http.get("/v1/agent/self").ok().json()["Member"]["Port"]
    );
    let agent = json!({
        "ca_file": ca_file,
        "verify_server_hostname": true,
        "auto_encrypt": {"tls": true},
        "retry_join": [gossip],
    });
    let _agent = Member::configured("a1", folder, &[], &agent.to_string());
    let issued: Value = wait::until("a certificate", LONG, || {
        serde_json::from_slice(&std::fs::read(folder.join("a1/auto-encrypt.json")).ok()?).ok()
    });
    let agent = Caller::with_certificate(
        issued["certificate"].as_str().unwrap(),
        issued["key"].as_str().unwrap(),
    );
    let service = Caller::new(&node.http, "web");
    let sources = json!([{"Name": "*", "Action": "allow"}]);
    node.http.put_json(
        "/v1/config",
        &json!({"Kind": "service-defaults", "Name": "users", "Protocol": protocol}),
    );
    node.http.put_json(
        "/v1/config",
        &json!({"Kind": "service-intentions", "Name": "users", "Sources": sources}),
    );
    for kind in kinds {
        let enforcer = Enforcer::start(*kind, &[node.http.address], folder).await;
        until("the enforcer's start", async || {
            service.is_served(enforcer.port).await
        })
        .await;
        assert!(
            !agent.is_served(enforcer.port).await,
            "{kind:?}, {protocol}, default {default}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sdk_and_the_sidecar_refuse_a_client_agent() {
    refuses_an_agent(
        &[Kind::Axum, Kind::Tonic, Kind::Accept, Kind::Sidecar],
        "http",
        "allow",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Envoy: cargo verify"]
async fn envoy_refuses_a_client_agent() {
    for (protocol, default) in [
        ("http", "allow"),
        ("http", "deny"),
        ("tcp", "allow"),
        ("tcp", "deny"),
    ] {
        refuses_an_agent(&[Kind::Envoy], protocol, default).await;
    }
}
