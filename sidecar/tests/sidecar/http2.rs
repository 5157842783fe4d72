//! HTTP/2 to instances: refused streams, connections that are closed, more requests than a
//! connection takes, and readers that stop.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use crate::common::{Sidecar, ask, config, endpoint, get, status, upstream};
use bytes::Bytes;
use callboard::watch::Catalog;
use callboard_sidecar::{Protocol, Source};
use h2::Reason;
use h2::server::SendResponse;
use http::{Request, Response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// An HTTP/2 instance under the control of a test.
struct Instance {
    address: SocketAddr,
    connections: Arc<AtomicUsize>,
}

/// What an instance does with a request, by the number of the connection and of the request on it.
type Handler = fn(usize, usize, Request<h2::RecvStream>, SendResponse<Bytes>);

async fn instance(streams_max: u32, handler: Handler) -> Instance {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let number = counted.fetch_add(1, SeqCst);
            tokio::spawn(async move {
                let mut builder = h2::server::Builder::new();
                let mut connection = builder
                    .max_concurrent_streams(streams_max)
                    .handshake(socket)
                    .await
                    .unwrap();
                let mut request_number = 0;
                while let Some(Ok((request, respond))) = connection.accept().await {
                    handler(number, request_number, request, respond);
                    request_number += 1;
                }
            });
        }
    });
    Instance {
        address,
        connections,
    }
}

async fn sidecar(instance: &Instance) -> Sidecar {
    let mut web = upstream("web");
    web.protocol = Protocol::Http2;
    let catalog = Catalog::fixed([("web", [endpoint("web-1", instance.address)])]);
    Sidecar::start(config(vec![web]), Source::Fixed(catalog)).await
}

/// Responds with the body of the request.
fn echo(request: Request<h2::RecvStream>, mut respond: SendResponse<Bytes>) {
    tokio::spawn(async move {
        let mut body = request.into_body();
        let mut all = Vec::new();
        while let Some(data) = body.data().await {
            all.extend_from_slice(&data.unwrap());
        }
        let mut send = respond.send_response(Response::new(()), false).unwrap();
        send.send_data(all.into(), true).unwrap();
    });
}

const POST: &str = "POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 4\r\n\r\nbody";

#[tokio::test]
async fn a_refused_stream_is_repeated_whatever_its_method() {
    let instance = instance(100, |_, request_number, request, mut respond| {
        // Every connection refuses all requests after its first.
        if request_number == 0 {
            echo(request, respond);
        } else {
            respond.send_reset(Reason::REFUSED_STREAM);
        }
    })
    .await;
    let sidecar = sidecar(&instance).await;
    for round in 0..6 {
        let mut client = crate::common::Raw::connect(sidecar.port("web")).await;
        client.write(POST).await;
        let head = client.until("\r\n\r\n").await;
        assert_eq!(status(&head), 200, "round {round}");
        client.until("body").await;
    }
    let (_, metrics) = get(sidecar.addresses.admin, "x", "/metrics").await;
    assert!(
        metrics.contains("callboard_client_ejections_total{service=\"web\"} 0"),
        "{metrics}"
    );
    sidecar.end().await.unwrap();
}

/// Plays a server that closes its connection without having processed any request.
async fn go_away(mut socket: TcpStream) {
    // An empty SETTINGS frame.
    socket
        .write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0])
        .await
        .unwrap();
    socket.read_exact(&mut [0; 24]).await.unwrap();
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).await.unwrap();
        let length = usize::from(head[0]) << 16 | usize::from(head[1]) << 8 | usize::from(head[2]);
        socket.read_exact(&mut vec![0; length]).await.unwrap();
        const HEADERS: u8 = 1;
        if head[3] == HEADERS {
            // GOAWAY: the last processed stream is 0, the reason NO_ERROR.
            socket
                .write_all(&[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0])
                .await
                .unwrap();
            // Until the client closes.
            let _ = socket.read_to_end(&mut Vec::new()).await;
            return;
        }
    }
}

#[tokio::test]
async fn a_request_after_the_last_processed_one_is_repeated() {
    let instance = instance(100, |_, _, request, respond| echo(request, respond)).await;
    let closing = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = closing.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((socket, _)) = closing.accept().await {
            tokio::spawn(go_away(socket));
        }
    });
    let mut web = upstream("web");
    web.protocol = Protocol::Http2;
    web.policy = callboard_sidecar::Policy::RoundRobin;
    let catalog = Catalog::fixed([(
        "web",
        [
            endpoint("web-0", address),
            endpoint("web-1", instance.address),
        ],
    )]);
    let sidecar = Sidecar::start(config(vec![web]), Source::Fixed(catalog)).await;
    for _ in 0..4 {
        let mut client = crate::common::Raw::connect(sidecar.port("web")).await;
        client.write(POST).await;
        assert_eq!(status(&client.until("\r\n\r\n").await), 200);
        client.until("body").await;
    }
    let (_, metrics) = get(sidecar.addresses.admin, "x", "/metrics").await;
    assert!(
        metrics.contains("callboard_client_ejections_total{service=\"web\"} 0"),
        "{metrics}"
    );
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn requests_beyond_the_limit_of_a_connection_use_another() {
    // Requests to /long never end.
    let instance = instance(4, |_, _, request, mut respond| {
        if request.uri().path() == "/long" {
            let mut send = respond.send_response(Response::new(()), false).unwrap();
            tokio::spawn(async move { std::future::poll_fn(|cx| send.poll_reset(cx)).await });
        } else {
            echo(request, respond);
        }
    })
    .await;
    let sidecar = sidecar(&instance).await;
    let mut long = Vec::new();
    for _ in 0..13 {
        let mut client = crate::common::Raw::connect(sidecar.port("web")).await;
        client.write("GET /long HTTP/1.1\r\nhost: x\r\n\r\n").await;
        assert_eq!(status(&client.until("\r\n\r\n").await), 200);
        long.push(client);
    }
    let mut client = crate::common::Raw::connect(sidecar.port("web")).await;
    client.write(POST).await;
    client.until("body").await;
    assert_eq!(
        instance.connections.load(SeqCst),
        4,
        "14 requests, 4 for each connection"
    );
    drop(long);
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn clients_that_stop_reading_do_not_block_others() {
    let instance = instance(1_000, |_, _, request, mut respond| {
        if request.uri().path() == "/large" {
            let mut send = respond.send_response(Response::new(()), false).unwrap();
            send.send_data(vec![0; 4 << 20].into(), true).unwrap();
        } else {
            echo(request, respond);
        }
    })
    .await;
    let sidecar = sidecar(&instance).await;
    let mut stalled = Vec::new();
    for _ in 0..40 {
        let mut client = TcpStream::connect(sidecar.port("web")).await.unwrap();
        client
            .write_all(b"GET /large HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .unwrap();
        client.read_exact(&mut [0; 64]).await.unwrap();
        stalled.push(client);
    }
    let mut client = crate::common::Raw::connect(sidecar.port("web")).await;
    client.write(POST).await;
    client.until("body").await;
    assert_eq!(instance.connections.load(SeqCst), 1);
    drop(stalled);
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn a_grpc_client_reads_the_failure_in_its_own_form() {
    let sidecar = Sidecar::of("web", Vec::new()).await;
    let (head, _) = ask(
        sidecar.port("web"),
        "POST /a.B/C HTTP/1.1\r\nhost: x\r\ncontent-type: application/grpc\r\ncontent-length: \
         0\r\n\r\n",
    )
    .await;
    for part in [
        "HTTP/1.1 200 OK\r\n",
        "grpc-status: 14\r\n",
        "grpc-message: ",
        "calling web",
        "x-callboard-error: no-endpoint",
    ] {
        assert!(head.contains(part), "{part}: {head}");
    }
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn a_quiet_grpc_stream_has_no_limit_but_its_own() {
    let instance = instance(100, |_, _, _, mut respond| {
        tokio::spawn(async move {
            let head = Response::builder()
                .header("content-type", "application/grpc")
                .body(())
                .unwrap();
            let mut send = respond.send_response(head, false).unwrap();
            tokio::time::sleep(Duration::from_millis(1_500)).await;
            // Fails where the sidecar has ended the stream.
            let _ = send.send_data("late".into(), true);
        });
    })
    .await;
    for limit in [None, Some(Duration::from_millis(50))] {
        let mut config = config(vec!["web=0,protocol=grpc".parse().unwrap()]);
        config.timeouts.stream_idle = Duration::from_millis(50);
        config.timeouts.grpc_idle = limit.unwrap_or(config.timeouts.grpc_idle);
        let catalog = Catalog::fixed([("web", [endpoint("web-1", instance.address)])]);
        let sidecar = Sidecar::start(config, Source::Fixed(catalog)).await;
        let mut client = crate::common::Raw::connect(sidecar.port("web")).await;
        client
            .write("GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")
            .await;
        assert_eq!(client.rest().await.contains("late"), limit.is_none());
        sidecar.end().await.unwrap();
    }
}
