//! What a connection with mutual TLS carries, and the versions that it may use.

use callboard::Service;
use callboard_tests::node::Node;
use callboard_tests::wait;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::stage::{LIMIT, Stage, until_ends_with, until_greeted};

#[test]
fn a_tcp_application_is_told_its_caller() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let _server = stage.behind_sidecar(
        "db",
        stage.application("tcp"),
        "tcp",
        "inbound.send_proxy_protocol = 'v2'",
    );
    until_ends_with("the TLV", "\u{e0}\0\x03webthere", || {
        stage.call_by_sdk("web", "db", "tcp")
    });
}

#[test]
fn the_last_bytes_of_a_server_that_does_not_end_tls_arrive() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let mesh = stage.in_time(stage.client("db").mesh("db")).unwrap();
    let port = stage.listen(move |stream| {
        let mesh = mesh.clone();
        async move {
            let mut stream = mesh.accept(stream).await?;
            stream.write_all(b"hello ").await?;
            stream.read_to_end(&mut Vec::new()).await?;
            stream.write_all(b"there").await?;
            Ok(stream.flush().await?)
        }
    });
    stage.register(Service::new("db").port(port).connect_native());
    let caller = stage.calling_sidecar("web", &[("db", "tcp")], "");
    until_greeted("an orderly end", || stage.call(caller.port("db"), "tcp"));
}

#[test]
fn the_tls_block_of_the_mesh_entry_is_enforced() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let _server = stage.behind_sidecar("db", stage.application("http"), "http", "");
    let call = || stage.call_by_sdk("web", "db", "http");
    let only = |cipher| {
        json!({
            "TLSMaxVersion": "TLSv1_2",
            "CipherSuites": [format!("TLS_ECDHE_ECDSA_WITH_{cipher}")],
        })
    };
    let short = only("AES_128_GCM_SHA256");
    let long = only("AES_256_GCM_SHA384");
    let new = json!({"TLSMinVersion": "TLSv1_3"});
    for (incoming, outgoing, refusal) in [
        (&new, &new, None),
        (&new, &short, Some("ProtocolVersion")),
        (&short, &short, None),
        (&long, &short, Some("HandshakeFailure")),
        (
            &long,
            &only("AES_128_CBC_SHA"),
            Some("TLS.Outgoing of the mesh config entry"),
        ),
        (&json!({}), &json!({}), None),
    ] {
        node.http.put_json(
            "/v1/config",
            &json!({"Kind": "mesh", "TLS": {"incoming": incoming, "Outgoing": outgoing}}),
        );
        match refusal {
            None => until_greeted(&incoming.to_string(), call),
            Some(text) => wait::until_true(text, LIMIT, || {
                call().is_err_and(|error| error.to_string().contains(text))
            }),
        }
    }
}
