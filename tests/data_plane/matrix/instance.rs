//! Instances that speak HTTP/1.1 and HTTP/2, and tell who they are and what they received.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use callboard::mesh::Mesh;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Starts an instance, and returns its port. It never responds to `/hang`, and with 503 to
/// `/poison`. One named `busy` always responds with 503.
pub(super) async fn healthy(name: &'static str, mesh: Option<Mesh>) -> u16 {
    listen(move |stream| {
        let mesh = mesh.clone();
        async move {
            match mesh {
                Some(mesh) => {
                    serve(
                        mesh.accept(stream)
                            .await
                            .expect("the caller has a certificate"),
                        name,
                    )
                    .await;
                }
                None => serve(stream, name).await,
            }
        }
    })
    .await
}

/// Serves as [`healthy`] does, at a given port and for ever.
pub(super) async fn serve_at(port: u16, name: &'static str) {
    let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        tokio::spawn(serve(stream, name));
    }
}

/// Starts an instance that resets each connection at its first byte. Returns its port and their
/// number.
pub(super) async fn broken() -> (u16, Arc<AtomicUsize>) {
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    let port = listen(move |mut stream| {
        let counted = Arc::clone(&counted);
        async move {
            if stream.read_u8().await.is_ok() {
                counted.fetch_add(1, SeqCst);
            }
        }
    });
    (port.await, count)
}

/// Starts an instance that reads, and ends each connection in an orderly way without a byte.
pub(super) async fn mute() -> u16 {
    listen(async |mut stream| {
        if stream.read_u8().await.is_ok() && stream.shutdown().await.is_ok() {
            // Unread bytes would turn the close into a reset. Callers may leave at any time.
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    })
    .await
}

/// Starts an instance that announces an idle timeout of 2 s, and closes a connection just as its
/// second request arrives.
pub(super) async fn closing_idle_connections() -> u16 {
    listen(async |mut stream| {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        stream
            .write_all(b"HTTP/1.1 200 OK\r\nKeep-Alive: timeout=2\r\nContent-Length: 0\r\n\r\n")
            .await
            .unwrap();
        // A request or the caller's close ends the connection.
        let _ = stream.read_u8().await;
    })
    .await
}

pub(super) async fn listen<F: Future<Output = ()> + Send + 'static>(
    serve: impl Fn(TcpStream) -> F + Send + 'static,
) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    port
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, name: &'static str) {
    let respond = move |request: Request<Incoming>| async move {
        if request.uri().path() == "/hang" {
            std::future::pending::<()>().await;
        }
        let mut response = Response::builder()
            .header("instance", name)
            .header("grpc-status", 0);
        if let Some(left) = request.headers().get("callboard-timeout-ms") {
            response = response.header("time-left", left);
        }
        response
            .status(if name == "busy" || request.uri().path() == "/poison" {
                503
            } else {
                200
            })
            .body(String::new())
    };
    // Callers may leave at any time.
    let _ = Builder::new(TokioExecutor::new())
        .serve_connection(TokioIo::new(stream), hyper::service::service_fn(respond))
        .await;
}
