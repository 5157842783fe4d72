//! Limits the calls to an endpoint whose queue has become longer than its callers wait.
//!
//! Most applications finish a request even if its caller has left. Once calls wait longer than
//! their callers do, the instance works only for callers who are gone. A limit on the calls in
//! flight ends that, but it harms wherever calls are lost for another reason. So it needs all of
//! this evidence:
//!
//! 1. The responses became slow as more calls were in flight. A hang or a stall has no such rise.
//! 2. Then no call got a response for longer than the earlier losses explain. A route that often
//!    hangs, or that callers give up early, has losses all the time.
//! 3. The call is like one that was lost: see `lost_kinds`.
//!
//! The limit is the number of calls that the endpoint serves in [`SHARE_OF_PATIENCE`] of the time
//! that the lost ones had waited. Abandoned calls count against it until the endpoint should have
//! finished them. All times are in microseconds.

mod lost_kinds;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) use lost_kinds::CallKind;
use lost_kinds::LostKinds;

use super::response_times::moving_mean;

/// The share of the callers' patience that a call should need under the limit.
const SHARE_OF_PATIENCE: f32 = 0.6;
/// A queue makes the responses at least this many times as slow as they are without one.
const SLOWDOWN_MIN: u32 = 2;
/// The unanswered calls in a row that show a queue, if no call was lost before them.
const UNANSWERED_MIN: u32 = 3;
/// They must spread over this share of the patience. A caller that cancels many calls at once
/// says nothing about the endpoint.
const SPREAD_MIN: f32 = 0.125;
/// What each response adds to the limit, which so grows by this share in a round trip.
const GROWTH: f32 = 0.04;
/// The factor of the limit when calls that were within it are lost.
const BACKOFF: f32 = 0.6;
/// A limit ends when it has not stopped a call for this many times the patience.
const UNUSED_PATIENCES: u64 = 4;
/// One call in the means of calls in flight, which are integers.
const ONE_CALL: u32 = 256;

/// What one caller knows about the queue of one endpoint. Threads may overwrite each other's
/// samples.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The mean time of a response.
    took_us: AtomicU32,
    /// The mean of the calls in flight when the answered calls began.
    in_flight: AtomicU32,
    /// The time of a response without a queue.
    calm_us: AtomicU32,
    /// The calls in flight at which the mean time was last that low.
    calm_in_flight: AtomicU32,
    /// A bit for each of the last 32 calls, set if it was lost.
    losses: AtomicU32,
    /// Whether `trouble` has a value. Other calls take no lock.
    is_in_trouble: AtomicBool,
    trouble: Mutex<Option<Box<Trouble>>>,
}

/// The state from a call that was lost in a queue until the next response, or the end of the limit.
#[derive(Debug, Default)]
struct Trouble {
    /// The unanswered calls since the last response, and when the first of them ended.
    unanswered: u32,
    unanswered_since_us: u64,
    /// How many of them are needed to set or lower the limit.
    unanswered_min: u32,
    /// How many of them the endpoint may still have had at `abandoned_at_us`.
    abandoned: f32,
    abandoned_at_us: u64,
    kinds: LostKinds,
    limit: Option<Limit>,
}

#[derive(Debug, Clone, Copy)]
struct Limit {
    /// The calls in flight that it allows for `patience_us`.
    calls: f32,
    /// How long the call that last lowered it had waited.
    patience_us: u32,
    lowered_at_us: u64,
    /// When it was last lowered, or has stopped a call.
    used_at_us: u64,
}

/// A call as it joins the queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) kind: CallKind,
    /// The calls that it competes with, and itself.
    pub(crate) in_flight: u32,
}

/// Why a call is not sent to an endpoint.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "the endpoint has {queued} calls to serve, and more than {limit} would not be served within \
     the {patience_ms} ms after which calls of this route were lost"
)]
pub(crate) struct QueueTooLong {
    queued: u32,
    limit: u32,
    patience_ms: u32,
}

impl Backlog {
    /// Records a response.
    #[inline]
    pub(crate) fn answered(&self, call: Arrival, took_us: u32) {
        let took_us = took_us.max(1);
        let in_flight = call.in_flight.max(1).saturating_mul(ONE_CALL);
        let mean_us = moving_mean(self.took_us.load(Relaxed), took_us);
        let mean_in_flight = moving_mean(self.in_flight.load(Relaxed), in_flight);
        self.took_us.store(mean_us, Relaxed);
        self.in_flight.store(mean_in_flight, Relaxed);
        self.losses.store(self.losses.load(Relaxed) << 1, Relaxed);

        let calm_us = self.calm_us.load(Relaxed);
        if calm_us == 0 || mean_us <= calm_us {
            self.calm_us.store(mean_us, Relaxed);
            self.calm_in_flight.store(mean_in_flight, Relaxed);
        } else if in_flight <= self.calm_in_flight.load(Relaxed) {
            // A call that is slow with so few ahead of it has not waited for them.
            self.calm_us.store(moving_mean(calm_us, took_us), Relaxed);
        }

        if self.is_in_trouble.load(Relaxed) {
            self.relieve(call, took_us);
        }
    }

    /// Raises the limit after a response, or ends it.
    #[cold]
    fn relieve(&self, call: Arrival, took_us: u32) {
        let mut state = self.lock();
        let Some(trouble) = state.as_mut() else {
            return;
        };
        let Some(limit) = &mut trouble.limit else {
            return self.end_trouble(&mut state);
        };

        // The abandoned calls were ahead of this one.
        trouble.unanswered = 0;
        trouble.abandoned = 0.0;
        limit.calls = (limit.calls + GROWTH).max(self.calls_served_in(limit.patience_us));

        trouble.kinds.forget_if(call.kind, |patience_us| {
            let waits_longer = took_us > patience_us;
            let was_beyond_limit = call.in_flight as f32 > limit.calls_for(patience_us) + 1.0;
            let was_quick = (took_us as f32) < SHARE_OF_PATIENCE * patience_us as f32;
            waits_longer || (was_beyond_limit && was_quick)
        });
        if trouble.kinds.is_empty() {
            self.end_trouble(&mut state);
        }
    }

    /// Records a call that timed out or was given up after `waited_us`. Returns whether a limit
    /// begins with it.
    #[cold]
    pub(crate) fn lost(&self, call: Arrival, waited_us: u32, now_us: u64) -> bool {
        // Without a response so far, the speed of the endpoint is unknown. A caller that leaves
        // before others get their responses does not show how long callers wait.
        let mean_us = self.took_us.load(Relaxed);
        if mean_us == 0 || waited_us < mean_us {
            return false;
        }
        let losses_before = self.losses.load(Relaxed);
        self.losses.store((losses_before << 1) | 1, Relaxed);

        let mut state = self.lock();
        let has_limit = state.as_ref().is_some_and(|it| it.limit.is_some());
        let was_in_queue = call.in_flight > 1
            && mean_us / SLOWDOWN_MIN >= self.calm_us.load(Relaxed)
            && self.explains_wait(waited_us);
        if !has_limit && !was_in_queue {
            return false;
        }

        self.is_in_trouble.store(true, Relaxed);
        let trouble = state.get_or_insert_default();
        if trouble.unanswered == 0 {
            let by_chance = if has_limit {
                0
            } else {
                losses_before.count_ones()
            };
            trouble.unanswered_min = UNANSWERED_MIN + by_chance;
            trouble.unanswered_since_us = now_us;
        }
        trouble.unanswered += 1;
        trouble.abandoned = self.abandoned(trouble, now_us) + 1.0;
        trouble.abandoned_at_us = now_us;
        trouble.kinds.add(call.kind, waited_us, now_us);

        self.lower_limit(trouble, waited_us, now_us);
        !has_limit && trouble.limit.is_some()
    }

    /// Sets or lowers the limit after a lost call, as far as the losses so far justify that.
    fn lower_limit(&self, trouble: &mut Trouble, waited_us: u32, now_us: u64) {
        let spread_us = now_us.saturating_sub(trouble.unanswered_since_us);
        let shows_queue = trouble.unanswered >= trouble.unanswered_min
            && spread_us as f32 >= SPREAD_MIN * waited_us as f32;
        if !shows_queue {
            // A limit that has grown too far loses single calls first.
            if let Some(limit) = &mut trouble.limit {
                let served = self.calls_served_in(limit.patience_us);
                limit.calls = limit.calls.min(served).max(1.0);
            }
            return;
        }

        let served = self.calls_served_in(waited_us);
        let begun_us = now_us.saturating_sub(waited_us.into());
        let calls = match trouble.limit {
            None => served,
            // This call was already in the queue for which the limit was lowered.
            Some(limit) if begun_us < limit.lowered_at_us => return,
            Some(limit) => served.min(limit.calls_for(waited_us) * BACKOFF),
        };
        trouble.limit = Some(Limit {
            calls: calls.max(1.0),
            patience_us: waited_us,
            lowered_at_us: now_us,
            used_at_us: now_us,
        });
    }

    /// Reports whether the responses before a call that has waited this long had become nearly as
    /// slow, as they do in a queue.
    pub(crate) fn explains_wait(&self, waited_us: u32) -> bool {
        self.took_us.load(Relaxed) >= waited_us / 3
    }

    /// Reports whether [`Self::admit`] may refuse a call.
    #[inline]
    pub(crate) fn may_refuse(&self) -> bool {
        self.is_in_trouble.load(Relaxed)
    }

    /// Decides whether a call may be sent. `time_left_us` is 0 without a deadline.
    #[cold]
    pub(crate) fn admit(
        &self,
        call: Arrival,
        time_left_us: u32,
        now_us: u64,
    ) -> Result<(), QueueTooLong> {
        let mut state = self.lock();
        let Some(trouble) = state.as_mut() else {
            return Ok(());
        };
        let queued = call.in_flight as f32 + self.abandoned(trouble, now_us);
        let Some(limit) = &mut trouble.limit else {
            return Ok(());
        };

        let unused_us = now_us.saturating_sub(limit.used_at_us);
        if unused_us > UNUSED_PATIENCES * u64::from(limit.patience_us) {
            self.end_trouble(&mut state);
            return Ok(());
        }
        let Some(lost) = trouble.kinds.like(call.kind) else {
            return Ok(());
        };

        // Only calls that pass can show that the limit is wrong for their kind.
        let is_probe = call.in_flight <= 1
            || now_us.saturating_sub(lost.passed_at_us) >= lost.patience_us.into();
        let calls_max = limit.calls_for(lost.patience_us.max(time_left_us));
        if queued <= calls_max || is_probe {
            lost.passed_at_us = now_us;
            return Ok(());
        }

        limit.used_at_us = now_us;
        Err(QueueTooLong {
            queued: queued as u32 - 1,
            limit: calls_max as u32,
            patience_ms: lost.patience_us / 1000,
        })
    }

    /// Returns the calls of this caller that the endpoint serves in a microsecond, by Little's law.
    fn rate(&self) -> f32 {
        let in_flight = self.in_flight.load(Relaxed) as f32 / ONE_CALL as f32;
        in_flight / self.took_us.load(Relaxed) as f32
    }

    fn calls_served_in(&self, patience_us: u32) -> f32 {
        self.rate() * SHARE_OF_PATIENCE * patience_us as f32
    }

    /// Returns how many abandoned calls the endpoint may still have.
    fn abandoned(&self, trouble: &Trouble, now_us: u64) -> f32 {
        // A limit that had to be lowered again shows that the endpoint has slowed down since its
        // last response.
        let rate = trouble.limit.map_or(f32::MAX, |limit| {
            limit.calls / (SHARE_OF_PATIENCE * limit.patience_us as f32)
        });
        let elapsed_us = now_us.saturating_sub(trouble.abandoned_at_us);
        (trouble.abandoned - rate.min(self.rate()) * elapsed_us as f32).max(0.0)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Box<Trouble>>> {
        self.trouble.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end_trouble(&self, state: &mut Option<Box<Trouble>>) {
        *state = None;
        self.is_in_trouble.store(false, Relaxed);
    }
}

impl Limit {
    /// Returns the calls in flight that it allows for a caller with this patience.
    fn calls_for(&self, patience_us: u32) -> f32 {
        self.calls * patience_us as f32 / self.patience_us as f32
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::super::clients::ClientId;
    use super::*;

    const SECOND: u64 = 1_000_000;
    const WORK_US: u32 = 50_000;
    const PATIENCE_US: u32 = 500_000;
    const NO_DEADLINE: u32 = 0;

    fn call(route: u32, client: u8, in_flight: u32) -> Arrival {
        let client = Some(ClientId::of(Ipv4Addr::new(192, 0, 2, client).into()));
        Arrival {
            kind: CallKind { route, client },
            in_flight,
        }
    }

    /// Returns an endpoint with one worker, whose queue has grown to this length.
    fn with_queue(length: u32) -> Backlog {
        let backlog = Backlog::default();
        for in_flight in 1..=length {
            backlog.answered(call(1, 1, in_flight), in_flight * WORK_US);
        }
        backlog
    }

    /// Loses a call of route 1 for each client. Returns whether a limit has begun.
    fn lose(backlog: &Backlog, clients: &[u8]) -> bool {
        let mut has_begun = false;
        for (nth, client) in (0..).zip(clients) {
            let now_us = SECOND * 4 / 5 + nth * 40_000;
            has_begun |= backlog.lost(call(1, *client, 11), PATIENCE_US, now_us);
        }
        has_begun
    }

    fn overloaded(clients: &[u8]) -> Backlog {
        let backlog = with_queue(10);
        assert!(lose(&backlog, clients));
        backlog
    }

    fn admits(backlog: &Backlog, call: Arrival) -> bool {
        backlog.admit(call, NO_DEADLINE, SECOND).is_ok()
    }

    #[test]
    fn a_route_without_a_lost_call_is_never_refused() {
        let backlog = overloaded(&[1, 1, 1]);
        assert!(!admits(&backlog, call(1, 1, 12)));
        assert!(admits(&backlog, call(2, 1, 1000)));
    }

    #[test]
    fn a_few_clients_cannot_shut_out_the_others() {
        assert!(admits(&overloaded(&[1, 2, 1]), call(1, 9, 12)));
        assert!(!admits(&overloaded(&[1, 2, 3, 4, 5]), call(1, 9, 12)));
    }

    #[test]
    fn losses_after_responses_of_the_usual_speed_begin_no_limit() {
        assert!(!lose(&with_queue(1), &[1; 20]));

        let always_slow = Backlog::default();
        for in_flight in 1..=10 {
            always_slow.answered(call(1, 1, in_flight), PATIENCE_US * 9 / 10);
        }
        assert!(!lose(&always_slow, &[1; 20]));
    }

    #[test]
    fn earlier_losses_explain_as_many_in_a_row() {
        let backlog = with_queue(10);
        for _ in 0..4 {
            assert!(!lose(&backlog, &[1]));
            backlog.answered(call(1, 1, 9), 9 * WORK_US);
        }
        assert!(!lose(&backlog, &[1; 6]));
    }

    #[test]
    fn a_caller_with_more_time_joins_a_longer_queue() {
        let backlog = overloaded(&[1, 1, 1]);
        let with_deadline = |time_left_us| backlog.admit(call(1, 1, 12), time_left_us, SECOND);
        assert!(with_deadline(PATIENCE_US).is_err());
        assert!(with_deadline(PATIENCE_US * 10).is_ok());
    }

    #[test]
    fn a_response_that_refutes_the_limit_ends_it() {
        let beyond_the_limit = (1000, WORK_US);
        let of_a_more_patient_caller = (12, PATIENCE_US + WORK_US);

        for (in_flight, took_us) in [beyond_the_limit, of_a_more_patient_caller] {
            let backlog = overloaded(&[1, 1, 1]);
            backlog.answered(call(1, 1, in_flight), took_us);
            assert!(!backlog.may_refuse(), "{in_flight} calls, {took_us} µs");
        }
    }

    #[test]
    fn one_call_passes_in_each_patience() {
        let backlog = overloaded(&[1, 1, 1]);
        let admits = || backlog.admit(call(1, 1, 1000), NO_DEADLINE, SECOND * 3 / 2);
        assert_eq!([admits().is_ok(), admits().is_ok()], [true, false]);
    }

    #[test]
    fn a_limit_that_stops_no_call_ends() {
        let backlog = overloaded(&[1, 1, 1]);
        let later_us = SECOND * 4;
        assert!(backlog.admit(call(1, 1, 12), NO_DEADLINE, later_us).is_ok());
        assert!(!backlog.may_refuse());
    }
}
