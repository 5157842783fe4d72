//! Judges a call by how the body of its response ends.
//!
//! A body that is cut is a failure. So is a body of a declared length that its reader gave up
//! waiting for. A body without a length may be a stream that never ends. It counts as a success
//! once it has delivered data for a while. If its reader leaves before that, the call is recorded
//! as silent, which counts against the endpoint only where other endpoints do respond.

use std::task::Poll;

use http::{HeaderMap, StatusCode};
use http_body::{Body, Frame};

use super::classify::{Awaited, grpc_end};
use crate::balance::PickGuard;
use crate::endpoint::Failure;

/// A body without a length that delivers data this long after the reader first had to wait is a
/// healthy stream.
const STREAM_AFTER_US: u64 = 1_000_000;
/// A body without a length that delivered data and was then kept open for this long is a healthy
/// stream too.
const QUIET_STREAM_AFTER_US: u64 = 10_000_000;
/// A reader that leaves after a shorter wait than this did not want the rest.
const GIVE_UP_AFTER_US: u64 = 50_000;

/// The guard of a call whose response has begun.
#[derive(Debug)]
pub(crate) struct JudgedBody {
    picked: Box<PickGuard>,
    awaited: Awaited,
    has_length: bool,
    has_data: bool,
    /// Whether a success is recorded. A stream may still fail after that.
    is_good: bool,
    /// When the reader first had to wait.
    first_wait_us: Option<u64>,
    /// Since when the reader waits for the next frame.
    waits_since_us: Option<u64>,
}

impl JudgedBody {
    pub(crate) fn new(mut picked: Box<PickGuard>, awaited: Awaited, body: &impl Body) -> Self {
        let has_length = body.size_hint().exact().is_some();
        let is_upgrade =
            picked.label.record.status == Some(StatusCode::SWITCHING_PROTOCOLS.as_u16());
        if is_upgrade || !has_length {
            picked.may_be_stream();
        }

        let mut judged = Self {
            picked,
            awaited,
            has_length,
            has_data: false,
            is_good: false,
            first_wait_us: None,
            waits_since_us: None,
        };
        if body.is_end_stream() {
            judged.complete(None);
        }
        judged
    }

    /// Follows the result of a poll of the body, and records the outcome once it is certain.
    #[inline]
    pub(crate) fn observe<D, E>(
        &mut self,
        polled: &Poll<Option<Result<Frame<D>, E>>>,
        is_end_stream: bool,
    ) {
        match polled {
            Poll::Ready(None) => self.complete(None),
            Poll::Ready(Some(Err(_))) => self.end(Some(Failure::Broken)),
            // Some readers check `is_end_stream` and never poll past the last frame.
            Poll::Ready(Some(Ok(frame))) if frame.is_trailers() || is_end_stream => {
                self.complete(frame.trailers_ref());
            }
            // Once an outcome is recorded, only the end of the body matters.
            _ if self.is_good || self.awaited == Awaited::Nothing => {}
            Poll::Ready(Some(Ok(_))) => self.note_data(),
            Poll::Pending => self.note_wait(),
        }
    }

    #[inline]
    fn note_data(&mut self) {
        self.has_data = true;
        self.waits_since_us = None;

        // A stream may last for hours, and its success must not wait that long.
        if !self.has_length && self.micros_since(self.first_wait_us) >= STREAM_AFTER_US {
            self.picked.end(None);
            self.is_good = true;
        }
    }

    #[inline]
    fn note_wait(&mut self) {
        let clock = self.picked.stats().clock();
        let since_us = *self.waits_since_us.get_or_insert_with(|| clock.micros());
        self.first_wait_us.get_or_insert(since_us);
    }

    /// Notes that the deadline of the call has passed, which is a normal end of a healthy stream.
    pub(super) fn time_out(&mut self) {
        self.end((!self.is_good).then_some(Failure::Timeout));
    }

    /// Notes that the caller broke the call, so that it has no outcome.
    pub(super) fn excuse(&mut self) {
        self.awaited = Awaited::Nothing;
    }

    /// Records the regular end of the body.
    fn complete(&mut self, trailers: Option<&HeaderMap>) {
        if self.awaited != Awaited::Status {
            return self.end(None);
        }

        self.end(grpc_end(trailers).err());
    }

    /// Records the last outcome of the call, once. Without a `failure` it is a success.
    fn end(&mut self, failure: Option<Failure>) {
        if self.awaited == Awaited::Nothing {
            return;
        }
        self.awaited = Awaited::Nothing;

        // The success of a healthy stream is recorded already.
        if failure.is_some() || !self.is_good {
            self.picked.end(failure);
        }
    }

    /// Returns the time since an event; 0 if it has not happened.
    fn micros_since(&self, event_us: Option<u64>) -> u64 {
        let clock = self.picked.stats().clock();
        event_us.map_or(0, |event_us| clock.micros().saturating_sub(event_us))
    }
}

impl Drop for JudgedBody {
    /// Judges a body whose reader left before its end, by how long the reader had waited.
    fn drop(&mut self) {
        if self.awaited == Awaited::Nothing {
            return;
        }

        let failure = match self.micros_since(self.waits_since_us) {
            ..GIVE_UP_AFTER_US => None,
            _ if self.has_length => Some(Failure::Timeout),
            QUIET_STREAM_AFTER_US.. if self.has_data => None,
            _ => Some(Failure::Silent),
        };

        // Without its status, a gRPC call that did not fail is no success either.
        if failure.is_some() || self.awaited == Awaited::Body {
            self.end(failure);
        }
    }
}
