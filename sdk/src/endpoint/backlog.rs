//! Limits the calls to an endpoint whose queue has become longer than its callers wait.
//!
//! Most applications finish a request even if its caller has left. Once calls wait longer than
//! their callers do, the instance works only for callers who are gone. So when an endpoint leaves
//! all calls unanswered for a while, it gets a limit: the calls that it can serve in
//! [`SHARE_OF_PATIENCE`] of the time that those callers waited. Abandoned calls count against the
//! limit until the endpoint should have finished them.
//!
//! Only lost calls set or lower the limit, and every response raises it. So an endpoint that is
//! merely slow has none. All times are in microseconds.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::clients::ClientId;
use super::response_times::moving_mean;

/// The share of the callers' patience that a call should need under the limit.
const SHARE_OF_PATIENCE: f32 = 0.6;
/// The unanswered calls in a row that show a queue.
const UNANSWERED_MIN: u32 = 3;
/// They must spread over this share of the patience. A caller that cancels many calls at once
/// says nothing about the endpoint.
const SPREAD_MIN: f32 = 0.125;
/// The patience must be this many times the endpoint's best mean time. Otherwise calls are lost
/// because their callers give up early, and not in a queue.
const PATIENCE_MIN: u32 = 2;
/// What each response adds to the limit, which so grows by this share in a round trip.
const GROWTH: f32 = 0.04;
/// While the mean time is below this share of the patience, there is hardly a queue. A call that
/// nearly reached the limit then adds a whole call to it.
const QUICK_SHARE: f32 = 0.45;
/// The factor of the limit when calls that were within it are lost.
const BACKOFF: f32 = 0.6;
/// A call passes in spite of the limit after this time without one, and so notices a recovery.
const PROBE_INTERVAL_US: u32 = 1_000_000;
/// Probes must not fill the queue of a slow endpoint. So they are also this many of its best
/// response times apart, unless that is more than half the patience.
const PROBE_INTERVAL_CALLS: u32 = 10;
/// A limit ends when it has not stopped a call for this many times the patience.
const UNUSED_PATIENCES: u64 = 4;
/// While the lost calls came from at most this many clients of a proxy, the limit holds only for
/// those. So a client that abandons its calls cannot shut out the others.
const CLIENTS_MAX: usize = 4;
/// One call in the mean of calls in flight, which is an integer.
const ONE_CALL: u32 = 256;

/// What one caller knows about the queue of one endpoint.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The mean time of a response. Threads may overwrite each other's samples.
    took_us: AtomicU32,
    /// The lowest value of that mean.
    best_us: AtomicU32,
    /// The mean of the calls in flight when the answered calls began.
    in_flight: AtomicU32,
    /// Whether `trouble` has a value. Other calls take no lock.
    is_in_trouble: AtomicBool,
    trouble: Mutex<Option<Box<Trouble>>>,
}

/// The state from an unanswered call until the next response, or the end of the limit.
#[derive(Debug)]
struct Trouble {
    /// The unanswered calls since the last response, and when the first of them ended.
    unanswered: u32,
    unanswered_since_us: u64,
    /// How many of them the endpoint may still have had at `abandoned_at_us`.
    abandoned: f32,
    abandoned_at_us: u64,
    /// The clients whose calls were lost, up to one more than [`CLIENTS_MAX`].
    clients: Vec<Option<ClientId>>,
    limit: Option<Limit>,
}

#[derive(Debug, Clone, Copy)]
struct Limit {
    calls: f32,
    /// How long the lost calls had waited.
    patience_us: u32,
    lowered_at_us: u64,
    /// When a call last passed.
    passed_at_us: u64,
    /// When it was last lowered, or has stopped a call.
    used_at_us: u64,
}

/// A call that is about to join the queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    /// The calls that it competes with, and itself.
    pub(crate) in_flight: u32,
    /// The time until its deadline; 0 without one.
    pub(crate) time_left_us: u64,
    /// Whether the calls of its route usually stay open for more than a second.
    pub(crate) is_long: bool,
    pub(crate) client: Option<ClientId>,
}

/// Why a call is not sent to an endpoint.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "the endpoint has {queued} calls to serve, and more than {limit} would not be served within \
     the {patience_ms} ms after which calls were lost"
)]
pub(crate) struct QueueTooLong {
    queued: u32,
    limit: u32,
    patience_ms: u32,
}

impl Backlog {
    /// Records a response to a call that began as one of `in_flight`.
    #[inline]
    pub(crate) fn answered(&self, took_us: u32, in_flight: u32) {
        let mean_us = moving_mean(self.took_us.load(Relaxed), took_us.max(1));
        self.took_us.store(mean_us, Relaxed);
        if !(1..=mean_us).contains(&self.best_us.load(Relaxed)) {
            self.best_us.store(mean_us, Relaxed);
        }
        let sample = in_flight.max(1).saturating_mul(ONE_CALL);
        let mean = moving_mean(self.in_flight.load(Relaxed), sample);
        self.in_flight.store(mean, Relaxed);

        if self.is_in_trouble.load(Relaxed) {
            self.relieve(mean_us, in_flight);
        }
    }

    /// Raises the limit after a response.
    #[cold]
    fn relieve(&self, mean_us: u32, in_flight: u32) {
        let mut state = self.lock();
        let Some(trouble) = state.as_mut() else {
            return;
        };
        let Some(limit) = &mut trouble.limit else {
            return self.end_trouble(&mut state);
        };

        let is_too_low = in_flight as f32 + 1.0 > limit.calls && limit.is_quick(mean_us);
        let growth = if is_too_low { 1.0 } else { GROWTH };
        limit.calls = (limit.calls + growth).max(self.calls_served_in(limit.patience_us));

        // The abandoned calls were ahead of this one.
        trouble.unanswered = 0;
        trouble.abandoned = 0.0;
    }

    /// Records a call that timed out or was given up after `waited_us`.
    #[cold]
    pub(crate) fn lost(&self, client: Option<ClientId>, waited_us: u32, now_us: u64) {
        // Without a response so far, the speed of the endpoint is unknown.
        let best_us = self.best_us.load(Relaxed);
        if best_us == 0 || waited_us / PATIENCE_MIN < best_us {
            return;
        }

        let mut state = self.lock();
        self.is_in_trouble.store(true, Relaxed);
        let trouble = state.get_or_insert_with(|| Box::new(Trouble::new(now_us)));

        if trouble.unanswered == 0 {
            trouble.unanswered_since_us = now_us;
        }
        trouble.unanswered += 1;
        trouble.abandoned = self.abandoned(trouble, now_us) + 1.0;
        trouble.abandoned_at_us = now_us;
        if !trouble.concerns(client) {
            trouble.clients.push(client);
        }

        let spread_us = now_us.saturating_sub(trouble.unanswered_since_us);
        let shows_queue = trouble.unanswered >= UNANSWERED_MIN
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
            Some(limit) => served.min(limit.calls * BACKOFF),
        };
        trouble.limit = Some(Limit {
            calls: calls.max(1.0),
            patience_us: waited_us,
            lowered_at_us: now_us,
            passed_at_us: now_us,
            used_at_us: now_us,
        });
    }

    /// Reports whether a call that was lost after `waited_us` has waited in a queue: the responses
    /// before it had become nearly as slow.
    pub(super) fn explains_loss(&self, waited_us: u32) -> bool {
        self.took_us.load(Relaxed) >= waited_us / 3
    }

    /// Reports whether [`Self::admit`] may refuse a call.
    #[inline]
    pub(crate) fn may_refuse(&self) -> bool {
        self.is_in_trouble.load(Relaxed)
    }

    /// Decides whether a call may be sent.
    #[cold]
    pub(crate) fn admit(&self, call: Arrival, now_us: u64) -> Result<(), QueueTooLong> {
        let mut state = self.lock();
        let Some(trouble) = state.as_mut() else {
            return Ok(());
        };
        let queued = call.in_flight as f32 + self.abandoned(trouble, now_us);
        let is_concerned = trouble.concerns(call.client);
        let Some(limit) = &mut trouble.limit else {
            return Ok(());
        };

        let unused_us = now_us.saturating_sub(limit.used_at_us);
        if unused_us > UNUSED_PATIENCES * u64::from(limit.patience_us) {
            self.end_trouble(&mut state);
            return Ok(());
        }

        // A long call competes with streams too, which are in no queue. So their number stops it
        // only while the responses show a queue.
        let is_quick = trouble.unanswered == 0 && limit.is_quick(self.took_us.load(Relaxed));
        if (call.is_long && is_quick) || !is_concerned {
            return Ok(());
        }

        let more_patience = (call.time_left_us as f32 / limit.patience_us as f32).max(1.0);
        let calls_us = self
            .best_us
            .load(Relaxed)
            .saturating_mul(PROBE_INTERVAL_CALLS);
        let probe_interval_us = PROBE_INTERVAL_US.max(calls_us).min(limit.patience_us / 2);
        let is_probe = call.in_flight <= 1
            || now_us.saturating_sub(limit.passed_at_us) >= probe_interval_us.into();
        if queued <= limit.calls * more_patience || is_probe {
            limit.passed_at_us = now_us;
            return Ok(());
        }

        limit.used_at_us = now_us;
        Err(QueueTooLong {
            queued: queued as u32 - 1,
            limit: limit.calls as u32,
            patience_ms: limit.patience_us / 1000,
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
    fn is_quick(&self, mean_us: u32) -> bool {
        (mean_us as f32) < QUICK_SHARE * self.patience_us as f32
    }
}

impl Trouble {
    fn new(now_us: u64) -> Self {
        Self {
            unanswered: 0,
            unanswered_since_us: now_us,
            abandoned: 0.0,
            abandoned_at_us: now_us,
            clients: Vec::new(),
            limit: None,
        }
    }

    fn concerns(&self, client: Option<ClientId>) -> bool {
        self.clients.len() > CLIENTS_MAX || self.clients.contains(&client)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const SECOND: u64 = 1_000_000;
    const PATIENCE_US: u32 = 500_000;

    fn client(number: u8) -> Option<ClientId> {
        Some(ClientId::of(Ipv4Addr::new(192, 0, 2, number).into()))
    }

    /// Returns an endpoint that serves 20 calls a second, and has lost a call of each client.
    fn after_losses(clients: &[u8]) -> Backlog {
        let backlog = Backlog::default();
        backlog.answered(PATIENCE_US / 10, 1);
        for (nth, number) in (0..).zip(clients) {
            backlog.lost(client(*number), PATIENCE_US, SECOND * 4 / 5 + nth * 50_000);
        }
        backlog
    }

    fn arrival(number: u8) -> Arrival {
        Arrival {
            in_flight: 12,
            time_left_us: 0,
            is_long: false,
            client: client(number),
        }
    }

    #[test]
    fn a_few_clients_cannot_shut_out_the_others() {
        let backlog = after_losses(&[1, 2, 1]);
        assert!(backlog.admit(arrival(1), SECOND).is_err());
        assert!(backlog.admit(arrival(9), SECOND).is_ok());

        let backlog = after_losses(&[1, 2, 3, 4, 5]);
        assert!(backlog.admit(arrival(9), SECOND).is_err());
    }

    #[test]
    fn a_caller_with_more_time_joins_a_longer_queue() {
        let backlog = after_losses(&[1, 1, 1]);
        let with_deadline = |time_left_us| Arrival {
            time_left_us,
            ..arrival(1)
        };
        assert!(backlog.admit(with_deadline(SECOND / 2), SECOND).is_err());
        assert!(backlog.admit(with_deadline(SECOND * 5), SECOND).is_ok());
    }

    #[test]
    fn open_streams_stop_no_further_one_once_the_queue_is_gone() {
        let backlog = after_losses(&[1, 1, 1]);
        let subscription = Arrival {
            in_flight: 1000,
            is_long: true,
            ..arrival(1)
        };
        assert!(backlog.admit(subscription, SECOND).is_err());

        backlog.answered(PATIENCE_US / 10, 1);
        assert!(backlog.admit(subscription, SECOND).is_ok());
    }

    #[test]
    fn a_limit_that_stops_no_call_ends() {
        let backlog = after_losses(&[1, 1, 1]);
        assert!(backlog.admit(arrival(1), SECOND * 4).is_ok());
        assert!(!backlog.may_refuse());
    }
}
