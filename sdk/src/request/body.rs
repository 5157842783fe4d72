//! The body of a request from the builder.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};

use crate::error::Cause;

/// The body of a request: text, bytes or a stream.
///
/// ```
/// use callboard::http::Body;
///
/// let bodies = [
///     Body::from("text"),
///     Body::from(vec![1, 2, 3]),
///     Body::default(),
/// ];
/// ```
#[derive(Debug, Default)]
pub struct Body(UnsyncBoxBody<Bytes, Cause>);

impl Body {
    /// Streams another body, such as that of a request being served.
    pub fn wrap(
        body: impl http_body::Body<Data = Bytes, Error: Into<Cause>> + Send + 'static,
    ) -> Self {
        Self(body.map_err(Into::into).boxed_unsync())
    }
}

impl<T: Into<Bytes>> From<T> for Body {
    fn from(bytes: T) -> Self {
        Self::wrap(Full::new(bytes.into()))
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = Cause;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Cause>>> {
        Pin::new(&mut self.0).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}
