//! Connections that are not HTTP: found by their first bytes, with the client's address, to Unix
//! sockets.

use crate::common::{Raw, Sidecar, config, endpoint, get, upstream};
use callboard::balance::Endpoint;
use callboard::watch::Catalog;
use callboard_sidecar::{Protocol, ProxyProtocol, Source};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UnixListener};

/// Reads until the bytes end with `end`, answers them as text, and closes the connection.
async fn echo(mut socket: impl AsyncReadExt + AsyncWriteExt + Unpin, end: &[u8]) {
    let mut seen = Vec::new();
    while seen.is_empty() || !seen.ends_with(end) {
        assert!(
            socket.read_buf(&mut seen).await.unwrap() > 0,
            "the client stopped sending"
        );
    }
    let text = String::from_utf8_lossy(&seen).into_owned();
    let length = seen.len();
    let answer = if text.starts_with("GET ") {
        format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{text}")
    } else {
        format!("seen: {text}")
    };
    socket.write_all(answer.as_bytes()).await.unwrap();
}

async fn echo_on_port(end: &'static [u8]) -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(echo(socket, end));
        }
    });
    endpoint("a-1", address)
}

async fn ask(sidecar: &Sidecar, text: &str) -> String {
    let mut client = Raw::connect(sidecar.port("a")).await;
    client.write(text).await;
    client.rest().await
}

#[tokio::test]
async fn tcp_is_found_where_the_client_speaks_first() {
    let sidecar = Sidecar::of("a", vec![echo_on_port(b"").await]).await;
    for text in ["*1\r\n$4\r\nPING\r\n", "\x16\x03\x01", "nonsense\r\n\r\n"] {
        assert_eq!(ask(&sidecar, text).await, format!("seen: {text}"));
    }
    assert_eq!(get(sidecar.port("a"), "x", "/").await.0, 200);
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn an_instance_learns_the_address_of_the_client() {
    for version in [ProxyProtocol::V1, ProxyProtocol::V2] {
        let mut upstream = upstream("a");
        upstream.protocol = Protocol::Tcp;
        upstream.calls.send_proxy_protocol = Some(version);
        let catalog = Catalog::fixed([("a", [echo_on_port(b"hello").await])]);
        let sidecar = Sidecar::start(config(vec![upstream]), Source::Fixed(catalog)).await;
        let mut client = Raw::connect(sidecar.port("a")).await;
        let own = client.socket.local_addr().unwrap().port();
        client.write("hello").await;
        let seen = client.rest().await;
        drop(client);
        let begin = format!(
            "seen: PROXY TCP4 127.0.0.1 127.0.0.1 {own} {}\r\n",
            sidecar.port("a").port()
        );
        let begin = if version == ProxyProtocol::V1 {
            &begin
        } else {
            "seen: \r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x7f\0\0\x01"
        };
        assert!(
            seen.starts_with(begin) && seen.ends_with("hello"),
            "{seen:?}"
        );
        sidecar.end().await.unwrap();
    }
}

#[tokio::test]
async fn an_instance_may_listen_on_a_unix_socket() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.sock");
    let listener = UnixListener::bind(&path).unwrap();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(echo(socket, b""));
        }
    });
    let instance = Endpoint::new("a-1", "127.0.0.1", 0).at_path(path.to_str().unwrap());
    let sidecar = Sidecar::of("a", vec![instance]).await;
    assert_eq!(ask(&sidecar, "\0hello").await, "seen: \0hello");
    let (status, seen) = get(sidecar.port("a"), "x", "/path").await;
    assert!(
        status == 200 && seen.starts_with("GET /path HTTP/1.1\r\n"),
        "{status} {seen}"
    );
    sidecar.end().await.unwrap();
}
