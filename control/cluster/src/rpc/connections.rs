//! The open HTTP/2 connections of a client agent to servers.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http2::SendRequest;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The open connections; clones share them.
#[derive(Clone, Default)]
pub(super) struct Connections(pub(super) Arc<Mutex<HashMap<SocketAddr, Connection>>>);

#[derive(Clone)]
pub(super) struct Connection {
    pub(super) sender: SendRequest<Full<Bytes>>,
    /// Cancelled when the connection is given up. Requests on it would wait for a server that hangs.
    pub(super) given_up: CancellationToken,
}
