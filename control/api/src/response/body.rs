//! The body of a response: whole, or streamed in pieces.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::mpsc;

use crate::response::unread::{HeldBody, UnreadBodies};

/// The maximum number of pieces that wait for the connection.
const PIECES_MAX: usize = 16;

/// The body of a response.
#[derive(Debug)]
pub(crate) enum ResponseBody {
    /// The whole body; empty once it was sent.
    Whole(Bytes),
    /// A large whole body, as the client reads it.
    Held(HeldBody),
    /// Pieces, until the sender is dropped. The sender notices a disconnected client when it sends
    /// the next piece.
    Pieces(mpsc::Receiver<Bytes>),
    /// Lines, as the client reads them.
    Stream(LineStream),
    /// A large file. An error breaks the response off, so that the client cannot take a part for
    /// the whole.
    Download(UnsyncBoxBody<Bytes, io::Error>),
}

/// The lines of a body that does not end.
pub(crate) struct LineStream(pub(crate) Pin<Box<dyn Stream<Item = Bytes> + Send>>);

impl fmt::Debug for LineStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LineStream").finish_non_exhaustive()
    }
}

impl Default for ResponseBody {
    fn default() -> ResponseBody {
        ResponseBody::Whole(Bytes::new())
    }
}

impl ResponseBody {
    /// A large file.
    pub(crate) fn download(
        pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> ResponseBody {
        ResponseBody::Download(StreamBody::new(pieces.map_ok(Frame::data)).boxed_unsync())
    }

    /// The same body, whose large parts count among the `unread` ones until they are sent.
    pub(crate) fn bounded(self, unread: &Arc<UnreadBodies>) -> ResponseBody {
        match self {
            ResponseBody::Whole(body) if UnreadBodies::is_large(&body) => {
                ResponseBody::Held(unread.hold(body))
            }
            ResponseBody::Stream(LineStream(lines)) => {
                let unread = unread.clone();
                ResponseBody::download(lines.flat_map(move |line| {
                    if UnreadBodies::is_large(&line) {
                        stream::iter(unread.hold(line)).left_stream()
                    } else {
                        stream::iter([Ok(line)]).right_stream()
                    }
                }))
            }
            other => other,
        }
    }

    /// A streamed body.
    pub(crate) fn pieces() -> (mpsc::Sender<Bytes>, ResponseBody) {
        let (send, receive) = mpsc::channel(PIECES_MAX);
        (send, ResponseBody::Pieces(receive))
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match &mut *self {
            ResponseBody::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            ResponseBody::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            ResponseBody::Held(held) => {
                Poll::Ready(held.next().map(|piece| piece.map(Frame::data)))
            }
            ResponseBody::Pieces(pieces) => pieces
                .poll_recv(context)
                .map(|piece| piece.map(|piece| Ok(Frame::data(piece)))),
            ResponseBody::Download(body) => Pin::new(body).poll_frame(context),
            ResponseBody::Stream(lines) => lines
                .0
                .as_mut()
                .poll_next(context)
                .map(|line| line.map(|line| Ok(Frame::data(line)))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.size_hint().exact() == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ResponseBody::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            ResponseBody::Held(held) => SizeHint::with_exact(held.left() as u64),
            ResponseBody::Pieces(_) | ResponseBody::Stream(_) | ResponseBody::Download(_) => {
                SizeHint::default()
            }
        }
    }
}
