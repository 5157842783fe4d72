//! An HTTP/1.1 connection of the pool.
//!
//! As long as requests and responses are [short](super::short_message), the caller's task writes and reads the socket
//! itself. At the first other message hyper takes the connection over, for good.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use tokio::io::{AsyncRead as _, AsyncWriteExt as _, ReadBuf};

use super::connect::{self, ConnectionCount};
use super::dialer::Stream;
use super::encoded_response::EncodedResponse;
use super::received_body::ReceivedBody;
use super::relay::Relay;
use super::replay_body::ReplayBody;
use super::request_body::RequestBody;
use super::resumed::Resumed;
use super::short_message::{SHORT_MAX, parse_response};

/// One of the two is set, unless the connection is closed.
pub(super) struct Http1Connection<B> {
    /// The socket, while no task of hyper has it.
    direct: Option<Box<(Stream, ConnectionCount)>>,
    driven: Option<http1::SendRequest<ReplayBody<B>>>,
}

impl<B> Http1Connection<B> {
    pub(super) fn new(stream: Stream, count: ConnectionCount) -> Self {
        Self { direct: Some(Box::new((stream, count))), driven: None }
    }

    /// Whether [`Self::send_short`] may be called.
    pub(super) fn is_direct(&self) -> bool {
        self.direct.is_some()
    }

    /// Whether a connection that is not closed can take a request. hyper's task may not have seen the end of the last
    /// response yet.
    pub(super) fn is_ready(&self) -> bool {
        self.driven.as_ref().is_none_or(http1::SendRequest::is_ready)
    }

    /// Whether an idle connection is of no use any more.
    pub(super) fn is_closed(&mut self) -> bool {
        let Some(direct) = &mut self.direct else {
            return self.driven.as_ref().is_none_or(http1::SendRequest::is_closed);
        };
        // A server sends nothing unasked, except before it closes. Unless it has, this needs no system call.
        let mut cx = Context::from_waker(Waker::noop());
        Pin::new(&mut direct.0).poll_read(&mut cx, &mut ReadBuf::new(&mut [0])).is_ready()
    }
}

impl<B: RequestBody> Http1Connection<B> {
    /// Has hyper take the connection over, unless it has.
    pub(super) async fn driven(&mut self) -> hyper::Result<&mut http1::SendRequest<ReplayBody<B>>> {
        if let Some(direct) = self.direct.take() {
            // Boxed, because every call copies its future and few come here.
            self.driven = Some(Box::pin(connect::http1(direct.0, direct.1)).await?);
        }
        Ok(self.driven.as_mut().expect("a connection that failed is not used again"))
    }

    /// Sends an encoded short request.
    pub(super) async fn send_short(
        &mut self,
        message: &[u8],
        extensions: &http::Extensions,
        relay: &Relay<'_>,
    ) -> hyper::Result<Response<ReceivedBody>> {
        // Taken out, so that a cancelled request closes the connection.
        let mut direct = self.direct.take().expect("only a direct connection is given short requests");
        let read = match exchange(&mut direct.0, message, relay.keeps_encoded).await {
            Ok(Ok(response)) => {
                self.direct = Some(direct);
                return Ok(response);
            }
            Ok(Err(bytes)) => Ok(bytes),
            Err(error) => Err(error),
        };
        let (stream, count) = *direct;
        self.direct = Some(Box::new((Stream::Resumed(Box::new(Resumed::new(stream, read))), count)));
        Ok(Box::pin(self.resume(extensions, relay)).await?.map(ReceivedBody::Streamed))
    }

    /// Has hyper read a response. It needs a request for that, which is not sent.
    async fn resume(&mut self, extensions: &http::Extensions, relay: &Relay<'_>) -> hyper::Result<Response<Incoming>> {
        let mut stand_in = Request::new(ReplayBody::empty());
        // The caller may observe 1xx responses.
        stand_in.extensions_mut().clone_from(extensions);
        relay.complete(&mut stand_in);
        self.driven().await?.send_request(stand_in).await
    }
}

/// Writes a message. Returns the response if it is short, or else its first bytes.
async fn exchange(
    stream: &mut Stream,
    message: &[u8],
    keeps_encoded: bool,
) -> io::Result<Result<Response<ReceivedBody>, Bytes>> {
    stream.write_all(message).await?;
    stream.flush().await?;
    poll_fn(|cx| {
        let mut buffer = [MaybeUninit::uninit(); SHORT_MAX];
        let mut buffer = ReadBuf::uninit(&mut buffer);
        ready!(Pin::new(&mut *stream).poll_read(cx, &mut buffer))?;
        if keeps_encoded && let Some(response) = EncodedResponse::parse(buffer.filled()) {
            return Poll::Ready(Ok(Ok(response.map(ReceivedBody::Encoded))));
        }
        let bytes = Bytes::copy_from_slice(buffer.filled());
        Poll::Ready(Ok(parse_response(&bytes).map(|response| response.map(ReceivedBody::Whole)).ok_or(bytes)))
    })
    .await
}
