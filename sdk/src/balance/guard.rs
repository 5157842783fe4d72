//! The two results of a pick: a guard on the endpoint to call, or the reason why there is none.
//!
//! The guard counts its call as in flight from the pick until it is dropped, and classifies the
//! call's outcome. A call is a success, a failure, or unanswered: it timed out, or its guard was
//! dropped before the response. Only a success measures the endpoint's latency; the time of any
//! other call is a lower bound. A pick that was never used is no call at all.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use super::request::PickRequest;
use crate::endpoint::{
    Arrival, CallKind, CallLabel, CallRecord, DeferredCall, Endpoint, EndpointKey, EndpointStats,
    Expected, Failure, LONG_CALL_US, Length, OpenConnection, Outcome, PendingCall,
};
use crate::error::Rejection;
use crate::snapshot::Member;

/// Counts one call at an endpoint. Keep it until the call is over, its body included.
///
/// A guard that is dropped without an outcome counts as an unanswered call only if it was held
/// longer than the service usually takes to respond. Otherwise the pick counts as unused. To ask
/// which instance owns a key, use [`crate::watch::Ownership`] instead.
#[derive(Debug)]
#[must_use = "the call is counted in flight only while this is held"]
pub struct PickGuard {
    member: Arc<Member>,
    progress: Progress,
    /// What the other calls of its route say about its length. An application's pick has no route.
    expected: Option<Expected>,
    /// Since when it is counted among the calls that may be streams.
    stream_since_us: Option<u64>,
    /// The time to its response, once that has begun.
    response_after_us: Option<u32>,
    /// How it joined the queue of the endpoint; none unless it is a request.
    arrival: Option<Arrival>,
    /// Shows a release that the call still waits.
    pending: Option<Arc<PendingCall>>,
    pub(crate) label: CallLabel,
    /// Whether a call is known to have begun. An application does not say so.
    is_used: bool,
    /// Set during [`Self::deferring`], which then takes the outcome from the next field.
    is_deferring: bool,
    deferred: Option<DeferredCall>,
    /// Set when another attempt of the same call has its response.
    is_superseded: Option<Arc<AtomicBool>>,
    /// The address of the endpoint's host name that has the call. It gets the same outcome.
    pub(crate) address: Option<Box<PickGuard>>,
    /// They only record, so a panic leaves nothing half done.
    listeners: AssertUnwindSafe<Vec<Box<dyn EndListener>>>,
}

/// Learns each outcome that a guard records, and is dropped with it.
pub(crate) trait EndListener: fmt::Debug + Send + Sync {
    fn ended(&mut self, failure: Option<Failure>);
}

/// How far a call has come.
#[derive(Clone, Copy, Debug)]
enum Progress {
    /// The call began at this time of the service's clock.
    Waiting { begun_us: u64 },
    /// Its response began after this time, which is the endpoint's latency unless the call fails.
    Answered { took_us: u32 },
    /// Its caller does not need the response.
    NotWaiting,
    /// An outcome is recorded.
    Recorded,
}

impl PickGuard {
    #[inline]
    pub(super) fn new(member: Arc<Member>) -> Self {
        let begun_us = member.stats().clock().micros();
        member.stats().load().begin();
        member.stats().response_times().begin(begun_us);
        Self {
            member,
            progress: Progress::Waiting { begun_us },
            expected: None,
            stream_since_us: None,
            response_after_us: None,
            arrival: None,
            pending: None,
            label: CallLabel::default(),
            is_used: false,
            is_deferring: false,
            deferred: None,
            is_superseded: None,
            address: None,
            listeners: AssertUnwindSafe(Vec::new()),
        }
    }

    /// Notes that a call to the endpoint begins, so that it counts however soon it is cancelled.
    #[inline]
    pub(crate) fn begin_call(&mut self, record: CallRecord) {
        self.is_used = true;
        self.label.record = record;
        self.pending = self.stats().pending(&record);
    }

    /// Notes that a request joins the queue of the endpoint, so that its end shows how long that is.
    #[inline]
    pub(crate) fn join_queue(&mut self, request: &PickRequest<'_>, kind: CallKind) -> Arrival {
        let in_flight = u32::try_from(request.load_at(self.stats())).unwrap_or(u32::MAX);
        *self.arrival.insert(Arrival { kind, in_flight })
    }

    /// Notes how long the call is expected to be. Call it right after the pick.
    #[inline]
    pub(crate) fn expect(&mut self, expected: Option<Expected>) {
        self.expected = expected;
        let (Some(expected), Progress::Waiting { begun_us }) = (expected, self.progress) else {
            return;
        };
        if expected.length == Length::Short {
            return;
        }

        self.may_be_stream();
        // A response may not be due for long, so the wait for it is no silence of the endpoint.
        if expected.length != Length::Long || !self.stats().route_lengths().judges_wait(expected) {
            self.stats().response_times().stop_waiting(begun_us);
        }
    }

    /// Notes that the call becomes a stream if it stays open.
    #[inline]
    pub(crate) fn may_be_stream(&mut self) {
        if let Some(address) = &mut self.address {
            address.may_be_stream();
        }
        if self.stream_since_us.is_none() {
            let now_us = self.stats().clock().micros();
            self.stats().streams.begin(now_us);
            self.stream_since_us = Some(now_us);
        }
    }

    /// Reports whether a wait of this length is that of a long poll, and says nothing about the
    /// speed of the endpoint.
    #[inline]
    fn is_long_poll(&self, waited_us: u32) -> bool {
        waited_us >= LONG_CALL_US && self.may_wait_anywhere()
    }

    /// Reports whether calls of its route wait long at any endpoint, as polls do and those of a route
    /// that hangs.
    #[inline]
    fn may_wait_anywhere(&self) -> bool {
        let lengths = self.stats().route_lengths();
        self.expected
            .is_some_and(|expected| !lengths.judges_wait(expected))
    }

    /// Stops counting the call as a stream, and learns the length of its route from it.
    #[inline]
    fn end_length(&self) {
        let stats = self.stats();
        if let Some(since_us) = self.stream_since_us {
            stats.streams.end(since_us);
        }

        // A call without a response may have met a stuck endpoint.
        if let (Some(expected), Some(took_us)) = (self.expected, self.response_after_us) {
            let since_us = self.stream_since_us;
            let open_us = since_us.map_or(0, |since| elapsed_us(since, stats.clock().micros()));
            let was_long = took_us.max(open_us) >= LONG_CALL_US;
            stats.route_lengths().learn(expected, was_long);
        }
    }

    /// Tells a listener about the outcomes from now on.
    pub(crate) fn listen(&mut self, listener: Box<dyn EndListener>) {
        self.listeners.push(listener);
    }

    /// Counts a raw connection to the endpoint as open, for the traffic summaries.
    #[must_use]
    pub(crate) fn open_connection(&self) -> OpenConnection {
        self.stats().open_connection()
    }

    /// Returns the endpoint to call.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        self.member.endpoint()
    }

    /// Returns the endpoint with its statistics, which may be kept longer than the guard.
    #[must_use]
    pub fn member(&self) -> &Arc<Member> {
        &self.member
    }

    /// Returns the statistics of the endpoint.
    #[must_use]
    pub fn stats(&self) -> &EndpointStats {
        self.member.stats()
    }

    /// Returns the key that a retry passes to [`super::PickRequest::without`].
    #[must_use]
    pub fn key(&self) -> EndpointKey {
        self.member.stats().key()
    }

    /// Notes that the response begins: this is the duration of the call, however long its body
    /// lasts. For calls whose outcome is known only at their end, as with gRPC; not needed
    /// where [`Self::record`] is called with the response.
    pub fn answered(&mut self) {
        self.answered_ago(Duration::ZERO);
    }

    /// As [`Self::answered`], for a response that began some time ago.
    pub(crate) fn answered_ago(&mut self, ago: Duration) {
        if let Some(address) = &mut self.address {
            address.answered_ago(ago);
        }
        let Progress::Waiting { begun_us } = self.progress else {
            return;
        };

        let now_us = self.stats().clock().micros();
        let ago_us = u32::try_from(ago.as_micros()).unwrap_or(u32::MAX);
        let took_us = elapsed_us(begun_us, now_us).saturating_sub(ago_us);
        if self.is_long_poll(took_us) {
            self.stats().note_head();
        } else {
            self.stats().time_head(took_us, now_us);
        }
        self.note_queue(took_us, None);
        self.response_after_us = Some(took_us);
        self.progress = Progress::Answered { took_us };
        self.pending = None;
    }

    /// Records the outcome of the call at once, and its duration. A streaming call may record its
    /// response head, and later a failure of its body. A failure never makes the endpoint look
    /// faster.
    pub fn record(&mut self, outcome: Outcome) {
        self.end(outcome.failure());
    }

    /// As [`Self::record`], with the cause of a failure.
    #[inline]
    pub(crate) fn end(&mut self, failure: Option<Failure>) {
        let was_waiting = matches!(self.progress, Progress::Waiting { .. });
        self.record_duration(failure);
        if was_waiting {
            self.note_queue(self.label.record.took_us, failure);
        }
        let ended = self.stats().record_end(failure, &self.label);
        self.deferred = ended.filter(|_| self.is_deferring);
        self.label.record.is_logged = true;
        for listener in self.listeners.iter_mut() {
            listener.ended(failure);
        }
        if let Some(address) = &mut self.address {
            address.label.record.client = self.label.record.client;
            address.end(failure);
        }
    }

    /// Records what the end of a request's wait says about the queue of the endpoint.
    #[inline]
    fn note_queue(&self, waited_us: u32, failure: Option<Failure>) {
        let Some(arrival) = self.arrival else {
            return;
        };
        // A queue of over a second makes every route look like a long poll.
        let backlog = &self.stats().backlog;
        if self.is_long_poll(waited_us) && !backlog.explains_wait(waited_us) {
            return;
        }

        match failure {
            Some(failure) if failure.is_unanswered() => self.note_loss(arrival, waited_us),
            // A quick error may not have passed the queue.
            Some(failure) if !failure.is_response() => {}
            _ => backlog.answered(arrival, waited_us),
        }
    }

    #[cold]
    fn note_loss(&self, arrival: Arrival, waited_us: u32) {
        if self.is_superseded() {
            return;
        }

        let stats = self.stats();
        if stats
            .backlog
            .lost(arrival, waited_us, stats.clock().micros())
        {
            tracing::warn!(
                instance = self.endpoint().id(),
                in_flight = arrival.in_flight,
                waited_ms = waited_us / 1000,
                "calls are lost in the queue of an instance"
            );
        }
    }

    /// Lets `record` record an outcome. A bad one counts for the endpoint at once, but for the call
    /// only when the second result is dropped, since a retry may follow.
    #[inline]
    pub(crate) fn deferring<T>(
        &mut self,
        record: impl FnOnce(&mut Self) -> T,
    ) -> (T, Option<DeferredCall>) {
        self.is_deferring = true;
        let result = record(self);
        self.is_deferring = false;
        (result, self.deferred.take())
    }

    /// Records that the connection broke.
    pub(crate) fn record_broken(&mut self) {
        self.end(Some(Failure::Broken));
    }

    /// Records that the endpoint has refused the connection.
    pub(crate) fn record_rejection(&mut self, rejection: Rejection) {
        self.end(Some(rejection.failure()));
    }

    /// Records that the client spoke and got nothing, which is a failure where other endpoints
    /// respond.
    pub(crate) fn record_silence(&mut self) {
        self.end(Some(Failure::Silent));
    }

    /// Records that the call got no response in the time allowed. It counts as unanswered, and
    /// towards an ejection as a failure does.
    pub fn timed_out(&mut self) {
        self.end(Some(Failure::Timeout));
    }

    /// Notes that the caller does not need the response, so that the call will not count as
    /// unanswered.
    pub(crate) fn expect_no_response(&mut self) {
        if let Some(address) = &mut self.address {
            address.expect_no_response();
        }
        if let Progress::Waiting { begun_us } = self.progress {
            self.stats().response_times().stop_waiting(begun_us);
            self.progress = Progress::NotWaiting;
            self.pending = None;
        }
    }

    /// Makes this one of the attempts of a hedged call. If it is cancelled after the flag is set,
    /// it is not unanswered.
    pub(crate) fn race(&mut self, is_superseded: &Arc<AtomicBool>) {
        self.is_superseded = Some(Arc::clone(is_superseded));
    }

    /// Reports whether this is the slower attempt of a hedged call, which is cancelled on purpose.
    fn is_superseded(&self) -> bool {
        let flag = self.is_superseded.as_ref();
        flag.is_some_and(|flag| flag.load(Relaxed))
    }

    /// Records the duration of the call, once. Unless the call got a valid response, the duration
    /// is only a lower bound of the latency.
    #[inline]
    fn record_duration(&mut self, failure: Option<Failure>) {
        let is_response = failure.is_none_or(Failure::is_response);
        self.pending = None;
        let (took_us, now_us) = match std::mem::replace(&mut self.progress, Progress::Recorded) {
            Progress::Waiting { begun_us } => {
                let now_us = self.stats().clock().micros();
                let times = self.stats().response_times();
                if failure.is_some_and(Failure::is_unanswered) {
                    times.lost(begun_us, now_us);
                } else {
                    times.stop_waiting(begun_us);
                }
                (elapsed_us(begun_us, now_us), now_us)
            }
            Progress::Answered { took_us } => (took_us, self.stats().clock().micros()),
            Progress::NotWaiting | Progress::Recorded => return,
        };

        self.label.record.took_us = took_us;
        if is_response {
            self.response_after_us = Some(took_us);
        }
        match (is_response, self.is_long_poll(took_us)) {
            (true, false) => self.stats().time_success(took_us, now_us),
            (false, false) => self.stats().time_failure(took_us, now_us),
            // The traffic summaries have every response.
            (true, true) => self.stats().response_times().add_to_totals(took_us),
            (false, true) => {}
        }
    }

    /// Accounts for a call whose guard is dropped without an outcome.
    #[cold]
    fn abandon(&mut self) {
        self.stats().abandon();

        let Progress::Waiting { begun_us } = self.progress else {
            // If the response had begun, its time stands.
            let has_response = matches!(self.progress, Progress::Answered { .. });
            self.record_duration(None);
            if has_response {
                self.stats().log_success(&self.label);
            }
            return;
        };

        // A caller that gives up early, or panics, is no evidence of a slow endpoint. Neither is one
        // that gives up on a route at which every endpoint would have kept it waiting.
        let now_us = self.stats().clock().micros();
        let waited_us = elapsed_us(begun_us, now_us);
        let is_excused = self.may_wait_anywhere();
        let is_overdue =
            self.stats().is_overdue(waited_us) && !is_excused && !std::thread::panicking();
        if !self.is_used && !is_overdue {
            self.end_without_call();
            return;
        }

        if !self.is_superseded() {
            self.label.record.took_us = waited_us;
            self.stats().count_cancelled(&self.label);
        }

        if is_overdue {
            self.end(Some(Failure::Cancelled));
        } else {
            self.expect_no_response();
            if is_excused {
                self.note_queue(waited_us, Some(Failure::Cancelled));
            } else {
                self.stats().response_times().failed(waited_us, now_us);
            }
        }
    }

    /// Ends the guard of a call that was not made.
    pub fn release(mut self) {
        self.end_without_call();
    }

    fn end_without_call(&mut self) {
        if !self.is_used && matches!(self.progress, Progress::Waiting { .. }) {
            self.stats().count_unused();
        }
        self.expect_no_response();
        self.progress = Progress::Recorded;
    }

    /// Records the outcome and ends the guard.
    pub fn finish(mut self, outcome: Outcome) {
        self.record(outcome);
    }
}

impl Drop for PickGuard {
    #[inline]
    fn drop(&mut self) {
        self.member.stats().load().end();
        if !matches!(self.progress, Progress::Recorded) {
            self.abandon();
        }
        self.end_length();
    }
}

#[inline]
fn elapsed_us(begun_us: u64, now_us: u64) -> u32 {
    u32::try_from(now_us.saturating_sub(begun_us)).unwrap_or(u32::MAX)
}

/// Says why no endpoint could be picked. No call was counted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NoEndpoint {
    /// The service asked for.
    pub service: Arc<str>,
    /// The policy.
    pub policy: &'static str,
    /// Endpoints that the registry lists.
    pub known: u32,
    /// The listed endpoints that are passing or warning, with a weight above zero.
    pub healthy: u32,
    /// The healthy endpoints that this process has ejected.
    pub aside: u32,
    /// Endpoints that this call had tried before.
    pub tried: u32,
    /// Names the port, tag or filter that leaves no healthy endpoint, if one does.
    pub exclusion: Option<String>,
    /// The registry's index of the snapshot; 0 before the first response.
    pub index: u64,
    /// Time since the registry last confirmed the snapshot.
    pub age: Duration,
}

impl fmt::Display for NoEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            service,
            policy,
            known,
            healthy,
            aside,
            tried,
            exclusion,
            index,
            age,
        } = self;

        let is_before_first_response = *known == 0 && *index == 0;
        if is_before_first_response {
            return write!(
                f,
                "no endpoint of {service} to call: no registry has responded yet (policy \
                 {policy}); `Balancer::ready` waits for the first response"
            );
        }

        write!(
            f,
            "no endpoint of {service} to call: {known} known, {healthy} healthy, {aside} ejected, \
             {tried} tried already (policy {policy}, snapshot at index {index}, confirmed \
             {age:.1?} ago)"
        )?;
        match exclusion {
            Some(exclusion) => write!(f, "; {exclusion}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for NoEndpoint {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoint::{Clock, Ejection};
    use crate::snapshot::Snapshot;

    /// A clock, its catalog's one endpoint, and a timed guard on it.
    fn timed() -> (Clock, Arc<Member>, PickGuard) {
        let clock = Clock::manual();
        clock.advance(Duration::from_secs(1));
        let before = Snapshot::empty_with("web", Ejection::default(), clock.clone());
        let snapshot = before.next([Endpoint::new("web-1", "127.0.0.1", 1)], 1);
        let member = Arc::clone(snapshot.members().first().unwrap());
        (clock, Arc::clone(&member), PickGuard::new(member))
    }

    #[test]
    fn a_long_body_does_not_make_an_endpoint_slow() {
        let (clock, member, mut picked) = timed();
        clock.advance(Duration::from_millis(3));
        picked.answered();
        assert_eq!(member.stats().latency().average(), 3_000.0);
        clock.advance(Duration::from_secs(60));
        picked.answered();
        picked.record(Outcome::Success);
        assert_eq!(
            member.stats().latency().average(),
            3_000.0,
            "the response head ends the measurement"
        );
        let (clock, member, mut picked) = timed();
        clock.advance(Duration::from_millis(3));
        picked.record(Outcome::Success);
        clock.advance(Duration::from_secs(60));
        picked.record(Outcome::Failed);
        assert_eq!(
            member.stats().latency().average(),
            3_000.0,
            "only the first outcome is timed"
        );
    }

    #[test]
    fn a_fast_failure_does_not_lower_the_latency() {
        let (clock, member, picked) = timed();
        clock.advance(Duration::from_millis(30));
        picked.finish(Outcome::Success);
        clock.advance(Duration::from_secs(20));
        PickGuard::new(Arc::clone(&member)).finish(Outcome::Failed);
        assert_eq!(member.stats().latency().faded(clock.coarse()), 30_000.0);
        clock.advance(Duration::from_secs(20));
        let mut in_trailers = PickGuard::new(Arc::clone(&member));
        in_trailers.answered();
        in_trailers.finish(Outcome::Failed);
        assert_eq!(member.stats().latency().faded(clock.coarse()), 30_000.0);
    }

    #[test]
    fn timed_out_and_cancelled_calls_are_unanswered_and_bound_the_latency_from_below() {
        let (clock, member, picked) = timed();
        let stats = member.stats();
        clock.advance(Duration::from_millis(10));
        picked.finish(Outcome::Success);
        let after = |millis| {
            let mut picked = PickGuard::new(Arc::clone(&member));
            picked.begin_call(CallRecord::default());
            clock.advance(Duration::from_millis(millis));
            picked
        };
        drop(after(2));
        assert_eq!(
            (stats.unanswered(), stats.latency().average()),
            (1, 10_000.0)
        );
        drop(after(500));
        assert_eq!(
            (stats.unanswered(), stats.latency().average()),
            (2, 500_000.0)
        );
        after(900).timed_out();
        assert_eq!(
            (stats.unanswered(), stats.latency().average()),
            (3, 900_000.0)
        );
        after(5).answered();
        after(5).release();
        assert_eq!(
            (stats.unanswered(), stats.errors(), stats.in_flight()),
            (3, 0, 0)
        );
    }

    #[test]
    fn the_error_names_every_count() {
        let error = NoEndpoint {
            service: "web".into(),
            policy: "round_robin",
            known: 5,
            healthy: 2,
            aside: 1,
            tried: 2,
            exclusion: None,
            index: 41,
            age: Duration::from_millis(1500),
        };
        assert_eq!(
            error.to_string(),
            "no endpoint of web to call: 5 known, 2 healthy, 1 ejected, 2 tried already (policy \
             round_robin, snapshot at index 41, confirmed 1.5s ago)"
        );
    }
}
