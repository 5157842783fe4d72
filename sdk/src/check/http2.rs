//! HTTP/2 connections of the gRPC and PING probes, and the driver of any client connection.

use std::future::Future;
use std::pin::pin;

use bytes::Bytes;
use h2::client::{Builder, Connection, SendRequest};

use super::dial::Io;

/// Maximum size of the response headers, in bytes.
const HEAD_MAX: u32 = 64 * 1024;

/// Waits for `exchange` while driving its `connection`. When the connection ends, its exchanges
/// have ended as well, so waiting for `exchange` remains correct.
pub(crate) async fn drive<T>(connection: impl Future, exchange: impl Future<Output = T>) -> T {
    let mut exchange = pin!(exchange);
    tokio::select! {
        biased;
        done = &mut exchange => return done,
        _ = connection => {}
    }
    exchange.await
}

/// Starts HTTP/2 on a connection. The caller must [`drive`] the returned connection.
pub(crate) async fn handshake(
    stream: Box<dyn Io>,
) -> Result<(SendRequest<Bytes>, Connection<Box<dyn Io>>), h2::Error> {
    Builder::new()
        .enable_push(false)
        .max_header_list_size(HEAD_MAX)
        .handshake(stream)
        .await
}
