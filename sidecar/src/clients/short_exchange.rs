//! Serves an HTTP/1.1 connection without hyper, for as long as its requests and answers are short: one piece each, in the
//! plainest form.
//!
//! At anything else hyper takes the connection over, for good: another message, bytes or a close while a request is in
//! flight, or the signal to finish. So this module decides nothing about HTTP. Called by `accept`.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use callboard::http::parse_request;
use futures_util::TryFutureExt as _;
use http::response::Parts;
use http::{Request, Response};
use hyper::rt::Write as _;

use super::client_io::ClientIo;
use super::connection::{ConnectionState, ShutdownSignal};
use crate::forward::response_body::ResponseBody;

/// What hyper reads in place of a request that is being answered already.
const STAND_IN: &[u8] = b"GET / HTTP/1.1\r\n\r\n";

/// The answer to a request.
pub(crate) type Answering = Pin<Box<dyn Future<Output = Result<Response<ResponseBody>, Infallible>> + Send>>;

/// Answers short requests until hyper has to go on. Returns the answer to the first request that hyper will read, if it
/// was begun here.
pub(crate) async fn serve(
    io: &mut ClientIo,
    state: &ConnectionState,
    answer: impl Fn(Request<Bytes>) -> Answering,
) -> io::Result<Option<Answering>> {
    loop {
        let message = poll_fn(|cx| poll_interruption(io, state, cx)).await?;
        let Some(request) = parse_request(&message) else {
            io.unread(&[&message]);
            return Ok(None);
        };
        let mut answering = answer(request);
        let answered = poll_fn(|cx| match answering.as_mut().poll(cx) {
            Poll::Ready(Ok(response)) => Poll::Ready(io::Result::Ok(Ok(response))),
            Poll::Pending => poll_interruption(io, state, cx).map_ok(Err),
        });
        let (head, mut body) = match answered.await? {
            Ok(response) => response.into_parts(),
            Err(bytes) => {
                io.unread(&[STAND_IN, &bytes]);
                return Ok(Some(Box::pin(answering.map_ok(|response| decoded(response.into_parts())))));
            }
        };
        drop(answering);
        let Some(encoded) = (state.signal() == ShutdownSignal::Run).then(|| body.take_message(&head)).flatten() else {
            io.unread(&[STAND_IN]);
            return Ok(Some(Box::pin(std::future::ready(Ok(decoded((head, body)))))));
        };
        let mut rest = &encoded[..];
        poll_fn(|cx| {
            if state.poll_signal(cx) == ShutdownSignal::Drop {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            while !rest.is_empty() {
                match ready!(Pin::new(&mut *io).poll_write(cx, rest))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    written => rest = &rest[written..],
                }
            }
            Pin::new(&mut *io).poll_flush(cx)
        })
        .await?;
    }
}

/// An answer as hyper needs it.
fn decoded((mut head, mut body): (Parts, ResponseBody)) -> Response<ResponseBody> {
    body.decode(&mut head);
    Response::from_parts(head, body)
}

/// The next bytes of the client; none if it has closed or the connection is to end.
fn poll_interruption(io: &mut ClientIo, state: &ConnectionState, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
    match state.poll_signal(cx) {
        ShutdownSignal::Run => io.poll_bytes(cx),
        ShutdownSignal::Finish | ShutdownSignal::Drop => Poll::Ready(Ok(Bytes::new())),
    }
}
