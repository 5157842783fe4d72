//! Streams and WebSockets at the SDK and the sidecar: only a denial ends them.

use std::time::Instant;

use callboard_tests::member::{self, Member};
use callboard_tests::node::Node;
use callboard_tests::port::with_fixed_ports;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;

use super::caller::Caller;
use super::enforcer::{Enforcer, Kind, until, write_intentions};

fn grpc(path: &str) -> Request<String> {
    Request::post(format!("https://users{path}"))
        .header("content-type", "application/grpc")
        .body(String::new())
        .unwrap()
}

/// Returns a task that ends with the response.
fn read_to_end(response: Response<Incoming>) -> JoinHandle<()> {
    assert_eq!(response.status(), 200);
    tokio::spawn(async move {
        assert!(
            response.collect().await.is_err(),
            "a cut stream looks complete"
        );
    })
}

/// Opens each kind of long call. The tasks end with the calls.
async fn open(caller: &Caller, &Enforcer { kind, port, .. }: &Enforcer) -> Vec<JoinHandle<()>> {
    until("the enforcer's start", async || {
        caller.is_served(port).await
    })
    .await;
    let get = |path| Request::get(path).header("host", "users");
    let mut calls = Vec::new();
    for path in ["/stream/a", "/quiet"] {
        calls.push(read_to_end(
            caller
                .http1(port, get(path).body(String::new()).unwrap())
                .await
                .unwrap(),
        ));
        if kind != Kind::Accept {
            calls.push(read_to_end(
                caller
                    .http2(port)
                    .await
                    .unwrap()
                    .send_request(grpc(path))
                    .await
                    .unwrap(),
            ));
        }
    }
    // tonic has no upgrades.
    if kind != Kind::Tonic {
        let request = get("/socket")
            .header("connection", "upgrade")
            .header("upgrade", "websocket");
        let response = caller
            .http1(port, request.body(String::new()).unwrap())
            .await
            .unwrap();
        let mut socket = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        socket.write_u8(7).await.unwrap();
        assert_eq!(socket.read_u8().await.unwrap(), 7);
        calls.push(tokio::spawn(async move {
            assert!(socket.read_u8().await.is_err());
        }));
    }
    calls
}

async fn until_ended(calls: Vec<JoinHandle<()>>) {
    until("the end of the denied calls", async || {
        calls.iter().all(JoinHandle::is_finished)
    })
    .await;
    for call in calls {
        call.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_calls_outlive_restarts_renewals_and_other_intentions_but_not_a_denial() {
    let folder = tempfile::tempdir().unwrap();
    let mut servers = ["s1", "s2", "s3"].map(|name| {
        Member::start(
            name,
            folder.path(),
            &with_fixed_ports(&["-server", "-bootstrap-expect", "3"]),
        )
    });
    servers[1..]
        .iter()
        .for_each(|server| server.join(&servers[0]));
    member::wait_for_voters(&servers);
    let registry = servers[0].http;
    let addresses = servers.each_ref().map(|server| server.http.address);
    let web = Caller::new(&registry, "web");
    let other = Caller::new(&registry, "other");
    let mut enforcers = Vec::new();
    let mut calls = Vec::new();
    let mut other_calls = Vec::new();
    for kind in [Kind::Axum, Kind::Tonic, Kind::Accept, Kind::Sidecar] {
        let enforcer = Enforcer::start(kind, &addresses, folder.path()).await;
        calls.extend(open(&web, &enforcer).await);
        other_calls.extend(open(&other, &enforcer).await);
        enforcers.push(enforcer);
    }

    for number in 0..servers.len() {
        servers[number].restart();
        member::wait_for_voters(&servers);
    }
    let rotation =
        json!({"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}});
    registry.put_json("/v1/connect/ca/configuration", &rotation);
    for enforcer in &enforcers {
        // A certificate of the new root comes with the old root's signature of it.
        let is_renewed = async || {
            let stream = Caller::new(&registry, "web")
                .connect(enforcer.port)
                .await
                .unwrap();
            stream.get_ref().1.peer_certificates().unwrap().len() > 1
        };
        until("a renewed certificate", is_renewed).await;
    }
    write_intentions(
        &registry,
        json!({"Sources": [{"Name": "other", "Action": "deny"}]}),
    );
    until_ended(other_calls).await;
    assert!(!calls.iter().any(JoinHandle::is_finished));

    write_intentions(
        &registry,
        json!({"Sources": [{"Name": "*", "Action": "deny"}]}),
    );
    let denied = Instant::now();
    let count = calls.len();
    until_ended(calls).await;
    println!(
        "figure: a denial ended {count} open calls after {:.1?}",
        denied.elapsed()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_path_ends_no_other_stream_of_its_connection() {
    let node = Node::dev();
    let folder = tempfile::tempdir().unwrap();
    let web = Caller::new(&node.http, "web");
    let mut connections = Vec::new();
    let mut denied = Vec::new();
    let mut allowed = Vec::new();
    for kind in [Kind::Axum, Kind::Tonic, Kind::Sidecar] {
        let enforcer = Enforcer::start(kind, &[node.http.address], folder.path()).await;
        denied.extend(open(&web, &enforcer).await);
        let mut connection = web.http2(enforcer.port).await.unwrap();
        denied.push(read_to_end(
            connection.send_request(grpc("/stream/a")).await.unwrap(),
        ));
        allowed.push(read_to_end(
            connection.send_request(grpc("/stream/b")).await.unwrap(),
        ));
        connections.push((enforcer, connection));
    }
    let permissions = json!([
        {"Action": "allow", "HTTP": {"PathExact": "/stream/b"}},
        {"Action": "deny", "HTTP": {"PathPrefix": "/"}},
    ]);
    write_intentions(
        &node.http,
        json!({"Sources": [{"Name": "web", "Permissions": permissions}]}),
    );
    until_ended(denied).await;
    for (_, connection) in &mut connections {
        assert_eq!(
            connection
                .send_request(grpc("/stream/a"))
                .await
                .unwrap()
                .headers()["grpc-status"],
            "7"
        );
    }
    assert!(!allowed.iter().any(JoinHandle::is_finished));
}
