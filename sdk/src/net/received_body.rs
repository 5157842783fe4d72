//! The body of a response, as a connection delivers it.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::response::Parts;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use super::encoded_response::EncodedResponse;
use super::short_message::encode_response;

#[derive(Debug)]
pub(crate) enum ReceivedBody {
    /// It came together with the head; empty once it was read.
    Whole(Bytes),
    /// The same, still together with most of the head.
    Encoded(EncodedResponse),
    Streamed(Incoming),
}

impl ReceivedBody {
    /// Takes the response as an HTTP/1.1 message, if that is short.
    pub(crate) fn take_message(&mut self, head: &Parts) -> Option<Vec<u8>> {
        let message = match self {
            Self::Whole(body) => encode_response(head, body)?,
            Self::Encoded(encoded) => encoded.take_message(&head.headers)?,
            Self::Streamed(_) => return None,
        };
        *self = Self::Whole(Bytes::new());
        Some(message)
    }

    /// Adds to the head what is still encoded.
    pub(crate) fn decode(&mut self, head: &mut Parts) {
        *self = match std::mem::replace(self, Self::Whole(Bytes::new())) {
            Self::Encoded(encoded) => Self::Whole(encoded.decode(head)),
            other => other,
        };
    }
}

impl Body for ReceivedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Whole(bytes) => Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(std::mem::take(bytes))))),
            Self::Encoded(_) => unreachable!("an encoded response is taken or decoded before its body is read"),
            Self::Streamed(incoming) => Pin::new(incoming).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(bytes) => bytes.is_empty(),
            Self::Encoded(encoded) => encoded.body_len() == 0,
            Self::Streamed(incoming) => incoming.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Encoded(encoded) => SizeHint::with_exact(encoded.body_len() as u64),
            Self::Streamed(incoming) => incoming.size_hint(),
        }
    }
}
