//! Counts the chunks of responses that connections have not written yet, so that a drain can tell a
//! client that still receives from one that only keeps its connection open.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};

use axum::body::Body;
use bytes::Bytes;
use http_body::{Frame, SizeHint};

/// The counter; clones share it.
#[derive(Clone, Default)]
pub(super) struct Unsent(Arc<AtomicUsize>);

impl Unsent {
    pub(super) fn is_empty(&self) -> bool {
        self.0.load(Relaxed) == 0
    }

    /// Counts the chunks of a body.
    pub(super) fn count(&self, body: Body) -> CountedBody {
        let unsent = self.clone();
        CountedBody { body, unsent }
    }
}

/// Lives until the connection drops the bytes.
struct Chunk {
    bytes: Bytes,
    unsent: Unsent,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.unsent.0.fetch_sub(1, Relaxed);
    }
}

pub(super) struct CountedBody {
    body: Body,
    unsent: Unsent,
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx).map_ok(|frame| {
            frame.map_data(|bytes| {
                self.unsent.0.fetch_add(1, Relaxed);
                let unsent = self.unsent.clone();
                Bytes::from_owner(Chunk { bytes, unsent })
            })
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
