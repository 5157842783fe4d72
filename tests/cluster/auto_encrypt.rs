//! Client agents that get their certificates from the servers, and what such a certificate does not
//! allow.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use callboard_tests::member::{LONG, Member, text};
use callboard_tests::node::Node;
use callboard_tests::tls::certificates;
use callboard_tests::wait;
use serde_json::{Value, json};

use crate::node_port::{caller, node_port, send};

const KEY: &str = "AAECAwQFBgcICQoLDA0ODw==";

/// A server that verifies no names, so that every certificate of `ca_file` reaches consensus, and
/// an agent of it.
fn start(folder: &Path, acl: &Value) -> (Node, Member) {
    certificates(folder);
    let ca_file = folder.join("consul-agent-ca.pem");
    let server = json!({
        "ca_file": ca_file,
        "cert_file": folder.join("dc1-server-consul-0.pem"),
        "encrypt": KEY,
        "acl": acl,
        "key_file": folder.join("dc1-server-consul-0-key.pem"),
        "verify_incoming": true,
        "auto_encrypt": {"allow_tls": true},
    });
    let server = Node::dev_with(&["-hcl", &server.to_string()]);
    let gossip = wait::until("the port", LONG, || {
        let own = server.http.get("/v1/agent/self");
        (own.status == 200).then(|| format!("127.0.0.1:{}", own.json()["Member"]["Port"]))
    });
    let agent = json!({
        "ca_file": ca_file,
        "verify_server_hostname": true,
        "encrypt": KEY,
        "auto_encrypt": {"tls": true},
        "retry_join": [gossip],
        "ports": {"https": 0},
    });
    (
        server,
        Member::configured("a1", folder, &[], &agent.to_string()),
    )
}

fn issued(folder: &Path) -> Option<Value> {
    serde_json::from_slice(&std::fs::read(folder.join("a1/auto-encrypt.json")).ok()?).ok()
}

fn until_it_writes(agent: &Member) {
    wait::until_true("a write", LONG, || {
        agent
            .http
            .request("PUT", "/v1/kv/a", b"")
            .is_ok_and(|reply| reply.status == 200)
    });
}

#[test]
fn an_agent_gets_a_certificate_and_another_from_a_new_root() {
    let folder = tempfile::tempdir().unwrap();
    let (server, mut agent) = start(folder.path(), &json!({}));
    let first = wait::until("a certificate", LONG, || issued(folder.path()));
    let rotation =
        json!({"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}});
    let _ = server
        .http
        .put_json("/v1/connect/ca/configuration", &rotation)
        .ok();
    wait::until_true("another certificate", LONG, || {
        issued(folder.path()).is_some_and(|now| now != first)
    });
    until_it_writes(&agent);
    agent.restart();
    until_it_writes(&agent);
}

#[test]
fn an_issued_certificate_opens_only_what_an_agent_needs() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let (server, _agent) = start(folder, &json!({}));
    let own = wait::until("a certificate", LONG, || issued(folder));
    let leaf = server.http.get("/v1/agent/connect/ca/leaf/web").ok().json();
    for (role, certificate, key) in [
        ("issued", &own["certificate"], &own["key"]),
        ("mesh", &leaf["CertPEM"], &leaf["PrivateKeyPEM"]),
    ] {
        std::fs::write(
            folder.join(format!("dc1-{role}-consul-0.pem")),
            text(certificate),
        )
        .unwrap();
        std::fs::write(
            folder.join(format!("dc1-{role}-consul-0-key.pem")),
            text(key),
        )
        .unwrap();
    }
    let port: SocketAddr = node_port(&server);
    for (role, protocol, path, status) in [
        (Some("issued"), "callboard-agent", "gossip", Some("200")),
        (Some("issued"), "callboard-agent", "raft/vote", Some("403")),
        (Some("issued"), "http/1.1", "gossip", None),
        (Some("mesh"), "callboard-agent", "gossip", None),
        (None, "callboard-agent", "gossip", None),
        (None, "http/1.1", "gossip", None),
        (None, "callboard-applicant", "gossip", Some("403")),
        (None, "callboard-applicant", "certificate", Some("403")),
    ] {
        let mut tls = caller(folder, role);
        Arc::make_mut(&mut tls).alpn_protocols = vec![protocol.into()];
        assert_eq!(
            send(port, tls, &format!("/internal/{path}"))
                .ok()
                .as_deref(),
            status,
            "{role:?} {protocol} {path}"
        );
    }
}

#[test]
fn a_certificate_needs_the_permission_to_write_the_node() {
    let folder = tempfile::tempdir().unwrap();
    let acl = json!({
        "enabled": true,
        "default_policy": "deny",
        "tokens": {"initial_management": "root", "default": "root"},
    });
    let (_server, agent) = start(folder.path(), &acl);
    wait::until_true("a refusal", LONG, || {
        agent
            .process
            .stderr()
            .contains("lacks permission 'node:write'")
    });
    assert_eq!(issued(folder.path()), None);
    let file = folder.path().join("a1.json");
    let mut settings: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    settings["acl"] = json!({"tokens": {"agent": "root"}});
    std::fs::write(file, settings.to_string()).unwrap();
    agent.put("/v1/agent/reload", b"");
    wait::until("a certificate", LONG, || issued(folder.path()));
}
