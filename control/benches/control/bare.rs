//! A hyper server that does nothing but send one response: the floor for a read, and the instances
//! that a sidecar calls.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};

/// Serves a response on the current runtime, for as long as that runs.
pub(crate) fn serve(response: Response<Bytes>) -> Result<SocketAddr> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let listener = TcpListener::from_std(listener)?;
    let response = Arc::new(response);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true)?;
            let response = response.clone();
            let answer = service_fn(move |_| {
                std::future::ready(Ok::<_, Infallible>((*response).clone().map(Full::new)))
            });
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), answer),
            );
        }
        std::io::Result::Ok(())
    });
    Ok(address)
}

/// Returns the response of another server, with its headers.
pub(crate) async fn record(server: SocketAddr, path: &str) -> Result<Response<Bytes>> {
    let stream = TokioIo::new(TcpStream::connect(server).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    tokio::spawn(connection);
    let request = Request::get(path)
        .header("host", server.to_string())
        .body(String::new())?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
}
