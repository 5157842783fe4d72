//! An HTTP/1.1 connection to another node, which the task of its present request reads and writes.
//!
//! A task of its own would be woken twice for each request, often on another thread.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tracing::debug;

use crate::http2::Body;
use crate::sockets::Stream;

type Connection = http1::Connection<TokioIo<Box<dyn Stream>>, Body>;

/// A connection. Dropping it closes it.
pub(super) struct PooledConnection {
    pub(super) sender: SendRequest<Body>,
    pub(super) socket: Socket,
    /// How often the gossip key had been rotated when it was opened.
    pub(super) rotations: u64,
}

/// The part of a connection that reads and writes.
pub(super) struct Socket {
    to: SocketAddr,
    /// `None` when it is closed.
    connection: Option<Pin<Box<Connection>>>,
}

impl PooledConnection {
    pub(super) async fn over(
        stream: Box<dyn Stream>,
        to: SocketAddr,
    ) -> hyper::Result<PooledConnection> {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(PooledConnection {
            sender,
            socket: Socket {
                to,
                connection: Some(Box::pin(connection)),
            },
            rotations: 0,
        })
    }
}

impl Socket {
    /// Reads and writes until an exchange ends. It reads first, so that nothing is sent if the
    /// other node has closed the connection while it was idle.
    pub(super) async fn during<T>(&mut self, exchange: impl Future<Output = T>) -> T {
        let mut exchange = pin!(exchange);
        poll_fn(|context| {
            self.poll(context);
            exchange.as_mut().poll(context)
        })
        .await
    }

    fn poll(&mut self, context: &mut Context<'_>) {
        let Some(Poll::Ready(closed)) = self
            .connection
            .as_mut()
            .map(|open| open.as_mut().poll(context))
        else {
            return;
        };
        self.connection = None;
        if let Err(error) = closed {
            debug!(
                error = &error as &dyn std::error::Error,
                to = %self.to,
                "connection to another node closed"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_request_comes_back_unsent_if_the_idle_connection_was_closed() {
        let (ours, mut theirs) = tokio::io::duplex(1024);
        let to = SocketAddr::from(([127, 0, 0, 1], 0));
        let PooledConnection {
            mut sender,
            mut socket,
            ..
        } = PooledConnection::over(Box::new(ours), to).await.unwrap();
        let mut send = async || {
            let exchange = async {
                let sent = sender.try_send_request(Request::new(Body::default())).await;
                let status = sent
                    .map_err(|mut error| error.take_message().is_some())?
                    .status();
                sender.ready().await.unwrap();
                Ok(status.as_u16())
            };
            socket.during(exchange).await
        };
        let answer = async {
            assert_ne!(theirs.read(&mut [0; 1024]).await.unwrap(), 0);
            theirs
                .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                .await
                .unwrap();
        };
        assert_eq!(tokio::join!(send(), answer).0, Ok(204));
        drop(theirs);
        assert_eq!(send().await, Err(true));
    }
}
