//! Connections, with a clock that the test moves.

use tokio::io::{AsyncReadExt as _, DuplexStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::*;
use crate::response::reply;

/// Client pools keep connections, and some clients do not retry a write on a closed connection.
#[tokio::test(start_paused = true)]
async fn an_idle_connection_stays_open_for_hours() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    configure(&stream);
    let served = tokio::spawn(async move {
        assert!(!begins_with_preface(&stream).await.unwrap());
        one_by_one(
            stream,
            64 * 1024,
            |_| std::future::ready(reply::empty()),
            CancellationToken::new(),
        )
        .await
    });
    for request in 0..3 {
        tokio::time::sleep(HEADER_MAX * 100).await;
        client
            .write_all(b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n")
            .await
            .unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(
                client
                    .read_u8()
                    .await
                    .unwrap_or_else(|error| panic!("request {request}: {error}")),
            );
        }
        assert!(head.starts_with(b"HTTP/1.1 200 "), "{head:?}");
    }
    // Only headers that have begun must arrive in time.
    client.write_all(b"PUT /").await.unwrap();
    assert!(
        served.await.unwrap().is_err(),
        "the server ends the connection"
    );
}

/// A client of a server that repeats the path in each response. A request for `/wait` completes
/// when the returned sender is used.
fn connect(
    stop: &CancellationToken,
) -> (DuplexStream, mpsc::Sender<()>, JoinHandle<io::Result<()>>) {
    let (client, stream) = tokio::io::duplex(1 << 20);
    let (release, released) = mpsc::channel(1);
    let stop = stop.clone();
    let released = tokio::sync::Mutex::new(released);
    let served = tokio::spawn(async move {
        let answer = async |request: Request<Incoming>| {
            if request.uri() == "/wait" {
                released.lock().await.recv().await;
            }
            reply::text(http::StatusCode::OK, format!("{} done.", request.uri()))
        };
        one_by_one(stream, 64 * 1024, answer, stop).await
    });
    (client, release, served)
}

async fn send(client: &mut DuplexStream, path: &str) {
    client
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes())
        .await
        .unwrap();
    // With a paused clock, this returns when the server has nothing more to do.
    tokio::time::sleep(Duration::from_millis(1)).await;
}

async fn response(client: &mut DuplexStream) -> String {
    let mut text = Vec::new();
    while !text.ends_with(b" done.") {
        text.push(client.read_u8().await.unwrap());
    }
    String::from_utf8(text).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_request_that_comes_before_the_last_response_keeps_its_turn() {
    let (mut client, release, _) = connect(&CancellationToken::new());
    send(&mut client, "/wait").await;
    send(&mut client, "/next").await;
    release.send(()).await.unwrap();
    assert!(response(&mut client).await.ends_with("/wait done."));
    assert!(response(&mut client).await.ends_with("/next done."));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_leaves_ends_its_request() {
    let (mut client, _release, served) = connect(&CancellationToken::new());
    send(&mut client, "/wait").await;
    drop(client);
    assert!(
        served.await.unwrap().is_err(),
        "the request was not answered"
    );
}

#[tokio::test(start_paused = true)]
async fn a_stop_closes_idle_connections_and_lets_requests_end() {
    let stop = CancellationToken::new();
    let (mut idle, _, idle_served) = connect(&stop);
    let (mut busy, release, served) = connect(&stop);
    send(&mut idle, "/").await;
    send(&mut busy, "/wait").await;
    stop.cancel();
    idle_served.await.unwrap().unwrap();
    release.send(()).await.unwrap();
    let last = response(&mut busy).await;
    assert!(last.ends_with("/wait done."), "{last}");
    served.await.unwrap().unwrap();
}
