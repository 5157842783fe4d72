//! Judges a call by how the body of its response ends.
//!
//! A body that is cut is a failure, and so is one of a declared length that its reader gave up
//! waiting for. A body without a length may be a stream: it is good once it has proved to be one,
//! and before that its silence counts only where the peers respond.

use std::task::Poll;

use http::HeaderMap;
use http_body::{Body, Frame};

use super::classify::{Awaited, grpc_failure};
use crate::balance::PickGuard;
use crate::endpoint::Failure;

/// A body without a length that delivers data this long after its head is a healthy stream, in
/// microseconds.
const STREAM_AFTER: u64 = 1_000_000;
/// So is one that delivered data and was then kept open for this long.
const QUIET_STREAM_AFTER: u64 = 10_000_000;
/// A reader that leaves after a shorter wait did not want the rest.
const PATIENCE_MIN: u64 = 50_000;

/// The guard of a call whose response has begun.
#[derive(Debug)]
pub(crate) struct JudgedBody {
    picked: PickGuard,
    awaited: Awaited,
    has_length: bool,
    has_data: bool,
    /// Whether a success is recorded. A stream may still fail after that.
    is_good: bool,
    /// When the reader first had to wait, and since when it waits now.
    first_wait: Option<u64>,
    waits_since: Option<u64>,
}

impl JudgedBody {
    pub(crate) fn new(picked: PickGuard, awaited: Awaited, body: &impl Body) -> Self {
        let has_length = body.size_hint().exact().is_some();
        let mut judged = Self {
            picked,
            awaited,
            has_length,
            has_data: false,
            is_good: false,
            first_wait: None,
            waits_since: None,
        };
        if body.is_end_stream() {
            judged.complete(None);
        }
        judged
    }

    /// Follows the result of a poll. Some readers check `is_end_stream` and never poll past the
    /// last frame.
    #[inline]
    pub(crate) fn observe<D, E>(
        &mut self,
        polled: &Poll<Option<Result<Frame<D>, E>>>,
        is_end_stream: bool,
    ) {
        match polled {
            Poll::Ready(None) => self.complete(None),
            Poll::Ready(Some(Err(_))) => self.end(Some(Failure::Broken)),
            Poll::Ready(Some(Ok(frame))) if frame.is_trailers() || is_end_stream => {
                self.complete(frame.trailers_ref())
            }
            _ if self.is_good || self.awaited == Awaited::Nothing => {}
            Poll::Ready(Some(Ok(_))) => {
                self.has_data = true;
                self.waits_since = None;
                if !self.has_length && self.since(self.first_wait) >= STREAM_AFTER {
                    self.picked.end(None);
                    self.is_good = true;
                }
            }
            Poll::Pending => {
                let since = *self
                    .waits_since
                    .get_or_insert_with(|| self.picked.stats().clock().micros());
                self.first_wait.get_or_insert(since);
            }
        }
    }

    /// Notes that the deadline of the call has passed, which is a normal end of a healthy stream.
    pub(super) fn time_out(&mut self) {
        self.end((!self.is_good).then_some(Failure::Timeout));
    }

    /// Notes that the caller broke the call, so that it has no outcome.
    pub(super) fn excuse(&mut self) {
        self.awaited = Awaited::Nothing;
    }

    fn complete(&mut self, trailers: Option<&HeaderMap>) {
        let status = || {
            trailers
                .and_then(grpc_failure)
                .unwrap_or(Some(Failure::Broken))
        };
        self.end(if self.awaited == Awaited::Status {
            status()
        } else {
            None
        });
    }

    fn end(&mut self, failure: Option<Failure>) {
        let is_open = std::mem::replace(&mut self.awaited, Awaited::Nothing) != Awaited::Nothing;
        if is_open && (failure.is_some() || !self.is_good) {
            self.picked.end(failure);
        }
    }

    fn since(&self, time: Option<u64>) -> u64 {
        time.map_or(0, |time| {
            self.picked.stats().clock().micros().saturating_sub(time)
        })
    }
}

impl Drop for JudgedBody {
    fn drop(&mut self) {
        if self.awaited == Awaited::Nothing {
            return;
        }
        let failure = match self.since(self.waits_since) {
            ..PATIENCE_MIN => None,
            _ if self.has_length => Some(Failure::Timeout),
            QUIET_STREAM_AFTER.. if self.has_data => None,
            _ => Some(Failure::Silent),
        };
        // Without its status, a gRPC call is no success either.
        if failure.is_some() || self.awaited == Awaited::Body {
            self.end(failure);
        }
    }
}
