//! A stop ends connections and streams with nothing in flight, and waits for the others.

use std::time::Duration;

use bytes::Bytes;
use callboard::internal::registration::QUIET_AFTER;
use callboard::watch::Catalog;
use callboard_sidecar::{Config, Source};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::common::{Raw, Sidecar, endpoint};

/// Far less than the drain time of these sidecars.
const SOON: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
enum Port {
    Inbound,
    Upstream,
}

/// Starts a sidecar in front of a listener, and connects to its port.
async fn connect(port: Port, protocol: &str) -> (Sidecar, Raw, TcpListener) {
    connect_with_drain(port, protocol, "10m").await
}

async fn connect_with_drain(
    port: Port,
    protocol: &str,
    drain: &str,
) -> (Sidecar, Raw, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let settings = format!(
        "service = {{ name = 'web', port = {} }}\ninbound = {{ listen = '127.0.0.1:0', protocol = \
         '{protocol}' }}\nupstreams = ['web,protocol={protocol}']\ntimeouts = {{ settle = '0s', \
         drain = '{drain}' }}",
        address.port()
    );
    let catalog = Catalog::fixed([("web", vec![endpoint("web-1", address)])]);
    let config = Config::from_toml(&settings).unwrap();
    let sidecar = Sidecar::start(config, Source::Fixed(catalog)).await;

    let address = match port {
        Port::Inbound => sidecar.addresses.inbound.as_ref().unwrap().tcp().unwrap(),
        Port::Upstream => sidecar.port("web"),
    };
    (sidecar, Raw::connect(address).await, listener)
}

/// Sends a request, and returns the instance's side of the connection when it has arrived.
async fn send(client: &mut Raw, listener: &TcpListener, request: &str) -> Raw {
    client.write(request).await;
    let mut instance = Raw::from(listener.accept().await.unwrap().0);
    instance.until("\r\n\r\n").await;
    instance
}

/// Reads to the end, which must be an orderly one, and closes.
async fn last_bytes(mut socket: TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    let reading = timeout(SOON, socket.read_to_end(&mut bytes));
    reading.await.expect("the end comes soon").unwrap();
    bytes
}

async fn pooled_connection_is_closed(port: Port) {
    let (mut sidecar, mut client, listener) = connect(port, "tcp").await;
    let mut instance = send(&mut client, &listener, "PING\r\n\r\n").await;
    instance.write("+PONG\r\n").await;
    client.until("PONG\r\n").await;

    sidecar.shut_down();
    let ends = tokio::join!(last_bytes(client.socket), last_bytes(instance.socket));
    assert_eq!(ends, (vec![], vec![]));
    timeout(SOON, sidecar.end()).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_pooled_connection_is_closed_at_either_port() {
    tokio::join!(
        pooled_connection_is_closed(Port::Inbound),
        pooled_connection_is_closed(Port::Upstream)
    );
}

#[tokio::test]
async fn a_slow_query_gets_its_response() {
    let (mut sidecar, mut client, listener) = connect(Port::Inbound, "tcp").await;
    let mut instance = send(&mut client, &listener, "SELECT\r\n\r\n").await;

    sidecar.shut_down();
    sleep(QUIET_AFTER * 2).await;
    instance.write("rows").await;
    instance.socket.shutdown().await.unwrap();
    assert_eq!(last_bytes(client.socket).await, b"rows");
}

#[tokio::test]
async fn a_receiver_that_pauses_gets_every_byte() {
    const LENGTH: usize = 32 << 20;
    let (mut sidecar, mut client, listener) = connect(Port::Inbound, "tcp").await;
    let mut instance = send(&mut client, &listener, "DUMP\r\n\r\n").await;
    tokio::spawn(async move { instance.socket.write_all(&vec![0; LENGTH]).await.unwrap() });

    sidecar.shut_down();
    sleep(QUIET_AFTER * 2).await;
    assert_eq!(last_bytes(client.socket).await.len(), LENGTH);
}

/// Returns the instance's side.
async fn open_websocket(client: &mut Raw, listener: &TcpListener) -> Raw {
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n\r\n";
    let request = format!("GET / HTTP/1.1\r\nhost: a\r\n{upgrade}");
    let mut instance = send(client, listener, &request).await;
    instance
        .write(&format!("HTTP/1.1 101 OK\r\n{upgrade}"))
        .await;
    client.until("\r\n\r\n").await;
    instance
}

#[tokio::test]
async fn both_sides_of_an_idle_websocket_get_a_close_frame() {
    let (mut sidecar, mut client, listener) = connect(Port::Inbound, "http").await;
    let mut instance = open_websocket(&mut client, &listener).await;

    // The client has the last word, as it has after every ping.
    let pong = [0x8a, 0x80, 1, 2, 3, 4];
    client.socket.write_all(&pong).await.unwrap();
    instance.socket.read_exact(&mut [0; 6]).await.unwrap();

    sidecar.shut_down();
    let (at_client, at_instance) =
        tokio::join!(last_bytes(client.socket), last_bytes(instance.socket));
    assert_eq!(at_client, [0x88, 2, 0x03, 0xe9]);
    assert_eq!(at_instance, [0x88, 0x82, 0, 0, 0, 0, 0x03, 0xe9]);
    timeout(SOON, sidecar.end()).await.unwrap().unwrap();
}

#[tokio::test]
async fn quiet_server_sent_events_end() {
    let (mut sidecar, mut client, listener) = connect(Port::Inbound, "http").await;
    let mut instance = send(&mut client, &listener, "GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
    instance
        .write("HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\ndata: 1\n\n")
        .await;
    client.until("data: 1\n\n\r\n").await;

    sidecar.shut_down();
    let last_chunk = timeout(SOON, client.until("\r\n\r\n")).await.unwrap();
    assert_eq!(last_chunk, "0\r\n\r\n");
    timeout(SOON, sidecar.end()).await.unwrap().unwrap();
}

/// Opens a gRPC stream, and returns the instance's end and the client's.
async fn open_grpc(client: Raw, listener: TcpListener) -> (h2::SendStream<Bytes>, h2::RecvStream) {
    let with_type = http::HeaderValue::from_static("application/grpc");
    let (mut sender, connection) = h2::client::handshake(client.socket).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::post("http://web/a.B/Watch").header("content-type", &with_type);
    let (response, _) = sender
        .send_request(request.body(()).unwrap(), true)
        .unwrap();

    let socket = listener.accept().await.unwrap().0;
    let mut connection = h2::server::handshake(socket).await.unwrap();
    let (_request, mut respond) = connection.accept().await.unwrap().unwrap();
    let mut head = http::Response::new(());
    head.headers_mut().insert("content-type", with_type);
    let stream = respond.send_response(head, false).unwrap();
    tokio::spawn(async move { connection.accept().await });

    (stream, response.await.unwrap().into_body())
}

#[tokio::test]
async fn a_quiet_grpc_stream_ends_as_unavailable() {
    let (mut sidecar, client, listener) = connect(Port::Inbound, "grpc").await;
    let (_stream, mut body) = open_grpc(client, listener).await;

    sidecar.shut_down();
    let trailers = timeout(SOON, body.trailers()).await.unwrap().unwrap();
    assert_eq!(trailers.unwrap()["grpc-status"], "14");
    timeout(SOON, sidecar.end()).await.unwrap().unwrap();
}

/// Returns endless copies of a message, in pieces that never end where a message does.
fn straddling(message: &[u8]) -> impl Iterator<Item = Bytes> {
    let (first, rest) = message.split_at(1);
    let piece = Bytes::from([rest, first].concat());
    std::iter::once(Bytes::copy_from_slice(first)).chain(std::iter::repeat(piece))
}

async fn busy_grpc_stream_ends(port: Port) {
    const MESSAGE: &[u8] = b"\0\0\0\0\x04tick";
    let (mut sidecar, client, listener) = connect_with_drain(port, "grpc", "4s").await;
    let (mut stream, mut body) = open_grpc(client, listener).await;
    tokio::spawn(async move {
        for piece in straddling(MESSAGE) {
            stream.send_data(piece, false)?;
            sleep(Duration::from_millis(20)).await;
        }
        Ok::<(), h2::Error>(())
    });

    sidecar.shut_down();
    let mut received = Vec::new();
    while let Some(data) = body.data().await {
        received.extend(data.unwrap());
    }
    assert!(received.chunks(MESSAGE.len()).all(|one| one == MESSAGE));
    assert_eq!(body.trailers().await.unwrap().unwrap()["grpc-status"], "14");
}

#[tokio::test]
async fn a_busy_grpc_stream_ends_as_unavailable_after_a_whole_message() {
    tokio::join!(
        busy_grpc_stream_ends(Port::Inbound),
        busy_grpc_stream_ends(Port::Upstream)
    );
}

async fn busy_websocket_ends(port: Port) {
    const FRAME: &[u8] = b"\x81\x04tick";
    let (mut sidecar, mut client, listener) = connect_with_drain(port, "http", "4s").await;
    let mut instance = open_websocket(&mut client, &listener).await;
    tokio::spawn(async move {
        for piece in straddling(FRAME) {
            instance.socket.write_all(&piece).await?;
            sleep(Duration::from_millis(20)).await;
        }
        std::io::Result::Ok(())
    });

    sidecar.shut_down();
    let received = last_bytes(client.socket).await;
    let frames = received.strip_suffix(&[0x88, 2, 0x03, 0xe9]).unwrap();
    assert!(frames.chunks(FRAME.len()).all(|one| one == FRAME));
}

#[tokio::test]
async fn a_busy_websocket_gets_a_close_frame_after_a_whole_frame() {
    tokio::join!(
        busy_websocket_ends(Port::Inbound),
        busy_websocket_ends(Port::Upstream)
    );
}
