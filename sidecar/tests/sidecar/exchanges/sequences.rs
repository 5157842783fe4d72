//! Sequences of different messages on one connection to the sidecar, and on one from there to the
//! instance.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::common::{Raw, Sidecar, endpoint, status};

const DATE: &str = "date: Sun, 06 Nov 1994 08:49:37 GMT";

/// A sidecar between a client and an instance, both played by the test.
struct Scripted {
    sidecar: Sidecar,
    client: Raw,
    connections: Arc<AtomicUsize>,
    accepted: mpsc::UnboundedReceiver<TcpStream>,
    instance: Option<TcpStream>,
}

impl Scripted {
    /// Returns after one short exchange.
    async fn start() -> Scripted {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let sidecar = Sidecar::of("a", vec![endpoint("a-1", listener.local_addr().unwrap())]).await;
        let connections = Arc::new(AtomicUsize::new(0));
        let (accept, accepted) = mpsc::unbounded_channel();
        let count = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                count.fetch_add(1, Relaxed);
                accept.send(socket).unwrap();
            }
        });
        let client = Raw::connect(sidecar.port("a")).await;
        let mut scripted = Scripted {
            sidecar,
            client,
            connections,
            accepted,
            instance: None,
        };
        scripted.small_exchange().await;
        scripted
    }

    /// What the instance reads up to a text, or up to the end of its connection.
    async fn read(&mut self, end: &str) -> String {
        if self.instance.is_none() {
            self.instance = self.accepted.recv().await;
        }
        let instance = self.instance.as_mut().unwrap();
        let mut seen = Vec::new();
        while !seen.ends_with(end.as_bytes()) && instance.read_buf(&mut seen).await.unwrap() > 0 {}
        String::from_utf8(seen).unwrap()
    }

    async fn write(&mut self, text: &str) {
        self.instance
            .as_mut()
            .unwrap()
            .write_all(text.as_bytes())
            .await
            .unwrap();
    }

    async fn answer(&mut self, body: &str) {
        self.write(&format!(
            "HTTP/1.1 200 Fine\r\n{DATE}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        ))
        .await;
    }

    async fn get(&mut self, path: &str) {
        let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n");
        self.client.write(&request).await;
        assert_eq!(self.read("\r\n\r\n").await, request);
    }

    async fn small_exchange(&mut self) {
        let request = "POST /short?a=b HTTP/1.1\r\nhost: a\r\ncontent-length: 4\r\nx-twice: \
                       1\r\nx-twice: 2\r\n\r\nping";
        self.client.write(request).await;
        assert_eq!(self.read("ping").await, request);
        self.answer("pong").await;
        let head = format!("HTTP/1.1 200 Fine\r\n{DATE}\r\ncontent-length: 4\r\n\r\n");
        assert_eq!(self.client.answer().await, (head, "pong".to_owned()));
    }

    /// Both connections are still usable, and no other one was opened.
    async fn end(mut self, connections: usize) {
        self.small_exchange().await;
        assert_eq!(self.connections.load(Relaxed), connections);
        drop(self.client);
        self.sidecar.end().await.unwrap();
    }
}

#[tokio::test]
async fn an_answer_in_pieces_follows_a_short_one() {
    let mut scripted = Scripted::start().await;
    scripted.get("/").await;
    scripted
        .write("HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n")
        .await;
    assert_eq!(
        scripted.client.answer().await.0,
        "HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n"
    );
    scripted
        .write("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n")
        .await;
    assert!(
        scripted
            .client
            .until("1\r\na\r\n")
            .await
            .contains("\r\ndate: ")
    );
    scripted.write("0\r\n\r\n").await;
    assert_eq!(scripted.client.until("\r\n\r\n").await, "0\r\n\r\n");
    scripted.end(1).await;
}

#[tokio::test]
async fn a_long_answer_follows_a_short_one() {
    let mut scripted = Scripted::start().await;
    let long = "x".repeat(40_000);
    scripted.get("/").await;
    scripted.answer(&long).await;
    assert_eq!(scripted.client.answer().await.1, long);
    scripted.end(1).await;
}

#[tokio::test]
async fn a_request_that_comes_before_the_last_answer_keeps_its_turn() {
    let mut scripted = Scripted::start().await;
    scripted.get("/first").await;
    scripted
        .client
        .write("GET /second HTTP/1.1\r\nhost: a\r\n\r\n")
        .await;
    scripted.answer("one").await;
    assert!(scripted.read("\r\n\r\n").await.starts_with("GET /second "));
    scripted.answer("two").await;
    assert_eq!(
        [
            scripted.client.answer().await.1,
            scripted.client.answer().await.1
        ],
        ["one", "two"]
    );
    scripted.end(1).await;
}

#[tokio::test]
async fn a_client_that_leaves_ends_its_request_at_the_instance() {
    let mut scripted = Scripted::start().await;
    scripted.get("/").await;
    scripted.client = Raw::connect(scripted.sidecar.port("a")).await;
    assert_eq!(scripted.read("never").await, "");
    scripted.instance = None;
    scripted.end(2).await;
}

#[tokio::test]
async fn bytes_after_an_answer_are_never_taken_for_the_next() {
    let mut scripted = Scripted::start().await;
    scripted.get("/").await;
    let answer = |body| format!("HTTP/1.1 200 OK\r\n{DATE}\r\ncontent-length: 4\r\n\r\n{body}");
    scripted.write(&(answer("real") + &answer("fake"))).await;
    assert_eq!(scripted.client.answer().await.1, "real");
    assert_eq!(scripted.read("never").await, "", "the connection is closed");
    scripted.instance = None;
    scripted.end(2).await;
}

#[tokio::test]
async fn an_upgrade_follows_other_exchanges() {
    let mut scripted = Scripted::start().await;
    scripted.get("/").await;
    scripted
        .write("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n")
        .await;
    scripted.client.until("0\r\n\r\n").await;
    scripted
        .client
        .write("GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n")
        .await;
    scripted.read("\r\n\r\n").await;
    scripted
        .write(
            "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\nhello",
        )
        .await;
    assert_eq!(status(&scripted.client.until("hello").await), 101);
    scripted.client.write("again").await;
    assert_eq!(scripted.read("again").await, "again");
}
