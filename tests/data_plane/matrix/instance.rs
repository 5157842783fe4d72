//! Instances that speak HTTP/1.1 and HTTP/2, and tell who they are and what they received.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use callboard::mesh::Mesh;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

/// Starts an instance, and returns its port. It never responds to `/hang`. One named `busy` responds with 503.
pub(super) async fn healthy(name: &'static str, mesh: Option<Mesh>) -> u16 {
    listen(move |stream| {
        let mesh = mesh.clone();
        async move {
            match mesh {
                Some(mesh) => serve(mesh.accept(stream).await.expect("the caller has a certificate"), name).await,
                None => serve(stream, name).await,
            }
        }
    })
    .await
}

/// Starts an instance that resets each connection at its first byte. Returns its port and their number.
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

async fn listen<F: Future<Output = ()> + Send + 'static>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> u16 {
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
        let mut response = Response::builder().header("instance", name).header("grpc-status", 0);
        if let Some(left) = request.headers().get("callboard-timeout-ms") {
            response = response.header("time-left", left);
        }
        response.status(if name == "busy" { 503 } else { 200 }).body(String::new())
    };
    // Callers may leave at any time.
    let _ = Builder::new(TokioExecutor::new())
        .serve_connection(TokioIo::new(stream), hyper::service::service_fn(respond))
        .await;
}
