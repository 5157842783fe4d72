//! Gossip keys reach only holders of a key, and xDS gives only the addresses that HTTP gives.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use callboard_tests::member::{LONG, Member, text, wait_for_leader};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::wait;
use serde_json::json;

use crate::xds_stream::XdsStream;

const KEY: &str = "AAECAwQFBgcICQoLDA0ODw==";
const OTHER_KEY: &str = "EBESExQVFhcYGRobHB0eHw==";

#[test]
fn keyring_operations_need_a_key_while_the_cluster_migrates_to_encryption() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let settings =
        json!({"encrypt": KEY, "encrypt_verify_incoming": false, "encrypt_verify_outgoing": false})
            .to_string();
    let server = Member::configured("server", dir.path(), &["-server", "-bootstrap"], &settings);
    let agent = Member::configured("agent", dir.path(), &[], &settings);
    agent.join(&server);
    let gossip = format!(
        "127.0.0.1:{}",
        server.http.get("/v1/agent/self").json()["Member"]["Port"]
    );
    // List, install, use and remove.
    for operation in 0..4 {
        // Not encrypted, format 2, a keyring request.
        let request = [
            &[0, 2, 1, operation, OTHER_KEY.len() as u8],
            OTHER_KEY.as_bytes(),
        ]
        .concat();
        let mut stream = TcpStream::connect(&gossip).expect("connecting succeeds");
        stream
            .write_all(&[&[0, 0, 0, request.len() as u8], &request[..]].concat())
            .expect("sending succeeds");
        let mut response = Vec::new();
        stream.read_to_end(&mut response).expect("a response");
        let response = String::from_utf8_lossy(&response);
        assert!(
            !response.contains(KEY) && response.contains("must be encrypted"),
            "{response}"
        );
    }
    let pools = server.http.get("/v1/operator/keyring").ok().json();
    assert!(
        pools
            .as_array()
            .expect("a list")
            .iter()
            .any(|pool| pool["Keys"] == json!({KEY: 2})),
        "{pools}"
    );
}

#[test]
fn xds_gives_only_the_instances_on_nodes_that_the_token_may_read() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let tokens = json!({"initial_management": MANAGEMENT, "default": MANAGEMENT});
    let settings =
        json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}}).to_string();
    let server = Member::configured(
        "server",
        dir.path(),
        &["-server", "-bootstrap", "-grpc-port", "0"],
        &settings,
    );
    wait_for_leader(&server);
    let put = |path: &str, body| server.http.put_json(path, &body).ok().json();
    for (node, address) in [("a", "10.0.0.1"), ("b", "10.0.0.2")] {
        put(
            "/v1/catalog/register",
            json!({"Node": node, "Address": address, "Service": {"Service": "web", "Port": 80}}),
        );
    }
    let policy = |node: &str| {
        let rules =
            json!({"service": {"web": {"policy": "read"}}, "node": {node: {"policy": "read"}}});
        json!({"Name": "caller", "Rules": rules.to_string()})
    };
    let id = text(&put("/v1/acl/policy", policy("a"))["ID"]);
    let token = text(&put("/v1/acl/token", json!({"Policies": [{"ID": id}]}))["SecretID"]);
    let listed = |stream: &mut XdsStream| {
        let endpoints = stream.response().expect("endpoints");
        ["10.0.0.1", "10.0.0.2"].map(|address| endpoints.contains(address))
    };
    let [mut all, mut limited] =
        [MANAGEMENT, &token].map(|token| XdsStream::open(server.http, token).expect("a stream"));
    assert_eq!(listed(&mut all), [true, true]);
    assert_eq!(listed(&mut limited), [true, false]);
    put(&format!("/v1/acl/policy/{id}"), policy("other"));
    assert_eq!(listed(&mut limited), [false, false]);
    wait::until_true("the log to name the permission", LONG, || {
        server.process.stderr().contains("'node:read'")
    });
}
