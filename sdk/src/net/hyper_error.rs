//! Makes a `hyper::Error`, which is the error type of response bodies and has no public
//! constructor.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, ReadBuf};

/// Returns the error that hyper reports when reading from a connection fails with `cause`.
#[cold]
pub(crate) fn hyper_error(cause: io::Error) -> hyper::Error {
    let stream = TokioIo::new(tokio::io::join(Failing(Some(cause)), tokio::io::sink()));
    let connection = pin!(async {
        let (_sender, connection) =
            hyper::client::conn::http1::handshake::<_, String>(stream).await?;
        connection.await
    });
    match connection.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Err(error)) => error,
        _ => unreachable!("a connection reads first, and ends when that fails"),
    }
}

struct Failing(Option<io::Error>);

impl AsyncRead for Failing {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.take().map_or(Ok(()), Err))
    }
}
