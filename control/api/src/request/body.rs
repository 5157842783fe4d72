//! The body of a request, and what is left of it after the response.
//!
//! The unread rest is read and discarded while the response is sent. Otherwise closing the
//! connection would reset it, and the client could lose the response; see [`discard`].

use std::time::Duration;

use callboard::internal::net::discard;
use http::Version;
use http::header::{CONTENT_LENGTH, EXPECT};
use http::request::Parts;
use hyper::body::{Body as _, Incoming};
use tokio::io::AsyncRead;
use tokio::sync::Semaphore;
use tracing::debug;

/// How long a rejected connection may stay open.
const REFUSED_MAX: Duration = Duration::from_millis(500);
/// The maximum number of rejected connections that stay open at a time.
static REFUSED: Semaphore = Semaphore::const_new(64);

/// The unread part of a request body.
pub(crate) struct RequestBody {
    body: Incoming,
    /// The announced length, in bytes.
    length: Option<u64>,
    /// With HTTP/2, a stream can end without its connection.
    is_http1: bool,
    /// Whether the client waits for `100 Continue` before it sends the body.
    waits: bool,
}

impl RequestBody {
    /// The body of a request; `None` if it has none.
    pub(crate) fn of(body: Incoming, head: &Parts) -> Option<Self> {
        if body.is_end_stream() {
            return None;
        }
        let length = head
            .headers
            .get(CONTENT_LENGTH)
            .and_then(|length| length.to_str().ok()?.parse().ok());
        let is_http1 = head.version <= Version::HTTP_11;
        let waits = head.headers.contains_key(EXPECT);
        Some(Self {
            body,
            length,
            is_http1,
            waits,
        })
    }

    /// The announced length, in bytes.
    pub(crate) fn length(&self) -> Option<u64> {
        self.length
    }

    /// Whether the body may be longer than `most` bytes.
    pub(crate) fn is_longer_than(&self, most: u64) -> bool {
        self.length.is_none_or(|length| length > most)
    }

    /// The body. Reading it sends `100 Continue` if the client waits for it.
    pub(crate) fn ask(&mut self) -> &mut Incoming {
        self.waits = false;
        &mut self.body
    }

    /// Reads and discards the rest while the response is sent. The connection can be reused if the
    /// rest is short; otherwise hyper closes it.
    pub(crate) fn discard(self) {
        let Self {
            body,
            is_http1,
            waits,
            ..
        } = self;
        if !is_http1 || waits || body.is_end_stream() {
            return;
        }
        tokio::spawn(async move {
            if !discard(body).await {
                debug!("unread request body was too long; connection closed");
            }
        });
    }
}

/// Discards the input of a rejected connection until the client closes it. Beyond [`REFUSED`]
/// connections it is closed at once.
pub(crate) async fn refused<S: AsyncRead + Unpin>(mut stream: S) {
    let Ok(_place) = REFUSED.try_acquire() else {
        return;
    };
    let mut sink = tokio::io::sink();
    match tokio::time::timeout(REFUSED_MAX, tokio::io::copy(&mut stream, &mut sink)).await {
        Err(_) => debug!("rejected client did not close its connection; closed"),
        Ok(Err(error)) => debug!(
            error = &error as &dyn std::error::Error,
            "connection of a rejected client failed"
        ),
        Ok(Ok(_)) => {}
    }
}
