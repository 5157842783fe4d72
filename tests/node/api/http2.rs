//! HTTP/2: about a thousand blocking queries on one connection, and HTTP/1.1 on the same port.

use std::time::Duration;

use callboard_tests::node::Node;
use h2::client::SendRequest;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The limit of the node for concurrent streams per connection.
const MAX_STREAMS: usize = 1024;
const CONNECTION_WINDOW: u32 = 5 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);

type Client = SendRequest<&'static [u8]>;

async fn connect(node: &Node) -> Client {
    let stream = TcpStream::connect(node.http.address)
        .await
        .expect("the node listens");
    // A window as in common HTTP clients. With the default of 64 KiB, a thousand responses at once
    // arrive in many tiny frames, which the h2 library treats as an attack.
    let (client, connection) = h2::client::Builder::new()
        .initial_connection_window_size(CONNECTION_WINDOW)
        .handshake(stream)
        .await
        .expect("the node speaks HTTP/2");
    // The task ends with the client.
    tokio::spawn(async move {
        let _ = connection.await;
    });
    client
}

/// Sends a request and returns the status and body of the response.
async fn ask(client: Client, method: &str, path: String, body: &'static [u8]) -> (u16, Value) {
    let uri = format!("http://n1{path}");
    let request = http::Request::builder()
        .method(method)
        .uri(uri)
        .body(())
        .expect("a request");
    let mut client = client.ready().await.expect("the connection is open");
    let (answer, mut sending) = client
        .send_request(request, body.is_empty())
        .expect("a stream");
    if !body.is_empty() {
        sending.send_data(body, true).expect("the body can be sent");
    }
    let (parts, mut incoming) = answer.await.expect("a response").into_parts();
    let mut whole = Vec::new();
    while let Some(piece) = incoming.data().await {
        let piece = piece.expect("the body arrives");
        incoming
            .flow_control()
            .release_capacity(piece.len())
            .expect("the window can be released");
        whole.extend_from_slice(&piece);
    }
    (
        parts.status.as_u16(),
        serde_json::from_slice(&whole).unwrap_or_default(),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_connection_carries_a_thousand_blocking_queries() {
    let node = Node::dev();
    let client = connect(&node).await;
    let written = ask(client.clone(), "PUT", "/v1/kv/k".to_owned(), b"1").await;
    assert_eq!(written, (200, json!(true)));
    let index = node.http.get("/v1/kv/k").ok().index();
    let mut waiters = JoinSet::new();
    // One stream is left for the write that ends the queries.
    for _ in 0..MAX_STREAMS - 1 {
        waiters.spawn(ask(
            client.clone(),
            "GET",
            format!("/v1/kv/k?index={index}&wait=300s"),
            b"",
        ));
    }
    let http = node.http;
    let _running = tokio::task::spawn_blocking(move || {
        node.until_waiters(u32::try_from(MAX_STREAMS - 1).expect("a few"));
        node
    })
    .await
    .expect("all queries wait");
    let written = ask(client, "PUT", "/v1/kv/k".to_owned(), b"2").await;
    assert_eq!(written, (200, json!(true)));
    let all = async {
        while let Some(answer) = waiters.join_next().await {
            let (status, body) = answer.expect("no task panics");
            assert_eq!((status, &body[0]["Value"]), (200, &json!("Mg==")));
        }
    };
    tokio::time::timeout(TIMEOUT, all)
        .await
        .expect("all queries get a response");
    assert_eq!(
        http.get("/v1/kv/k?raw").ok().text(),
        "2",
        "HTTP/1.1 works on the same port"
    );
}

/// The node recognises the HTTP/2 preface in several packets, and HTTP/1.1 requests that begin with
/// the same letter.
#[tokio::test]
async fn the_preface_may_arrive_in_several_packets() {
    let node = Node::dev();
    let mut stream = TcpStream::connect(node.http.address)
        .await
        .expect("the node listens");
    stream.set_nodelay(true).expect("the option can be set");
    // The preface, then an empty SETTINGS frame (RFC 9113, sections 3.4 and 6.5).
    for piece in [
        &b"P"[..],
        b"RI",
        b" * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        &[0, 0, 0, 4, 0, 0, 0, 0, 0],
    ] {
        stream.write_all(piece).await.expect("the node reads");
        stream.flush().await.expect("the node reads");
    }
    let mut frame = [0; 9];
    tokio::time::timeout(
        TIMEOUT,
        tokio::io::AsyncReadExt::read_exact(&mut stream, &mut frame),
    )
    .await
    .expect("the node answers")
    .expect("a whole frame");
    assert_eq!(frame[3], 4, "the first frame is SETTINGS");

    let mut stream = TcpStream::connect(node.http.address)
        .await
        .expect("the node listens");
    stream.write_all(b"P").await.expect("the node reads");
    stream
        .write_all(b"UT /v1/kv/p HTTP/1.1\r\nHost: n1\r\nContent-Length: 1\r\n\r\nx")
        .await
        .expect("the node reads");
    let mut status = [0; 15];
    tokio::time::timeout(
        TIMEOUT,
        tokio::io::AsyncReadExt::read_exact(&mut stream, &mut status),
    )
    .await
    .expect("the node answers")
    .expect("a status line");
    assert_eq!(&status, b"HTTP/1.1 200 OK");
}
