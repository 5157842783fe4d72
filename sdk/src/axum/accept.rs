//! Accepts the connections of a server, for axum and tonic alike.

use axum::serve::{ListenerExt, TapIo};
use tokio::net::{TcpListener, TcpStream};

/// Yields connections. After an error, such as too many open files, it waits and continues.
pub(crate) type PlainListener = TapIo<TcpListener, fn(&mut TcpStream)>;

pub(super) fn plain(listener: TcpListener) -> PlainListener {
    listener.tap_io(|stream| {
        // Otherwise the second part of a response waits for a delayed acknowledgement of the first.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "could not set TCP_NODELAY on a connection");
        }
    })
}
