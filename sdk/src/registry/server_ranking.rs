//! Decides which server is tried first, and when a read is also sent to a second one.
//!
//! A moving average of the latency of non-blocking reads orders the servers. The preferred server
//! stays until another one is clearly faster, so that equal servers do not alternate. A server that
//! failed is tried last, for a growing time. Now and then a read goes to a server whose latency is
//! unknown or old. A read that takes longer than 95 % of the recent ones may be sent to a second
//! server ("The Tail at Scale", Dean and Barroso, 2013), for at most one in ten reads. Pure: time
//! is an argument. Used by `transport`.

use std::time::Duration;

use tokio::time::Instant;

/// Weight of a new sample in the average.
const NEW: f64 = 0.2;
/// How much faster than the preferred server another must be: by half, and by a millisecond.
const CLEARLY: f64 = 1.5;
const CLEARLY_SECONDS: f64 = 1e-3;
/// The age at which a server's latency is measured again.
const TRY_EVERY: Duration = Duration::from_secs(30);
/// How long a failed server is ranked last: after its first failure, and the maximum.
const AWAY_FIRST: Duration = Duration::from_millis(500);
const AWAY_MAX: Duration = Duration::from_secs(30);
/// Number of remembered latencies, and the minimum for a percentile.
const TIMES: usize = 64;
const TIMES_MIN: usize = 16;
/// The hedging delay while too few latencies are known, and the minimum delay.
const HEDGE_UNKNOWN: Duration = Duration::from_millis(100);
const HEDGE_MIN: Duration = Duration::from_millis(2);
/// The amount that each read adds to the hedging budget, of which a hedge costs one, and the
/// maximum of the budget.
const SAVED_PER_READ: f64 = 0.1;
const SAVED_MAX: f64 = 10.0;

/// Orders servers, which are identified by their position.
#[derive(Debug)]
pub(super) struct ServerRanking {
    servers: Vec<ServerRecord>,
    preferred: usize,
    // The latest latencies, as a ring buffer.
    times: Vec<Duration>,
    next_time: usize,
    saved: f64,
}

#[derive(Debug, Clone, Copy, Default)]
struct ServerRecord {
    seconds: Option<f64>,
    measured: Option<Instant>,
    failures: u32,
    away_until: Option<Instant>,
}

impl ServerRecord {
    fn is_away(&self, now: Instant) -> bool {
        self.away_until.is_some_and(|until| now < until)
    }
}

impl ServerRanking {
    pub(super) fn new(count: usize) -> Self {
        Self {
            servers: vec![ServerRecord::default(); count],
            preferred: 0,
            times: Vec::new(),
            next_time: 0,
            saved: SAVED_MAX / 2.0,
        }
    }

    /// Applies a new list of servers; `before` gives each server's position in the old list.
    pub(super) fn carry_over(&mut self, before: &[Option<usize>]) {
        let preferred = before
            .iter()
            .position(|position| *position == Some(self.preferred))
            .unwrap_or(0);
        self.servers = before
            .iter()
            .map(|position| {
                position
                    .and_then(|position| self.servers.get(position))
                    .copied()
                    .unwrap_or_default()
            })
            .collect();
        self.preferred = preferred;
    }

    /// Returns all servers in the order in which they are tried. With `try_others` the first may be
    /// one whose latency is unknown or old.
    pub(super) fn order(&self, now: Instant, try_others: bool) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.servers.len()).collect();
        let tried = try_others.then(|| self.to_try(now)).flatten();
        order.sort_by(|a, b| {
            let key = |position: usize| {
                let known = &self.servers[position];
                let away = known.is_away(now).then_some(known.away_until).flatten();
                let seconds = if position == self.preferred {
                    -1.0
                } else {
                    known.seconds.unwrap_or(f64::MAX)
                };
                (tried != Some(position), away, seconds)
            };
            let a = key(*a);
            let b = key(*b);
            a.0.cmp(&b.0).then(a.1.cmp(&b.1)).then(a.2.total_cmp(&b.2))
        });
        order
    }

    fn to_try(&self, now: Instant) -> Option<usize> {
        let due = |known: &ServerRecord| {
            known
                .measured
                .is_none_or(|then| now.saturating_duration_since(then) >= TRY_EVERY)
        };
        let candidates = self
            .servers
            .iter()
            .enumerate()
            .filter(|(_, known)| !known.is_away(now) && due(known));
        candidates
            .min_by_key(|(_, known)| known.measured)
            .map(|(position, _)| position)
    }

    /// Records the latency of a non-blocking read.
    pub(super) fn responded(&mut self, position: usize, after: Duration, now: Instant) {
        if self.times.len() < TIMES {
            self.times.push(after);
        } else {
            self.times[self.next_time] = after;
        }
        self.next_time = (self.next_time + 1) % TIMES;
        self.saved = (self.saved + SAVED_PER_READ).min(SAVED_MAX);
        self.measure(position, after, now);
    }

    /// Records that a read was still pending after this time, when another server responded.
    pub(super) fn slower_than(&mut self, position: usize, after: Duration, now: Instant) {
        if self.servers.get(position).is_some_and(|known| {
            known
                .seconds
                .is_none_or(|known| after.as_secs_f64() > known)
        }) {
            self.measure(position, after, now);
        }
    }

    fn measure(&mut self, position: usize, after: Duration, now: Instant) {
        let Some(known) = self.servers.get_mut(position) else {
            return;
        };
        let seconds = after.as_secs_f64();
        known.seconds = Some(
            known
                .seconds
                .map_or(seconds, |before| before + NEW * (seconds - before)),
        );
        known.measured = Some(now);
        self.recovered(position, now);
    }

    /// Records that a server responded to a request whose duration says nothing about its latency.
    pub(super) fn recovered(&mut self, position: usize, now: Instant) {
        let Some(known) = self.servers.get_mut(position) else {
            return;
        };
        known.failures = 0;
        known.away_until = None;
        self.prefer(now);
    }

    /// Records that a server did not respond, or with a 5xx.
    pub(super) fn failed(&mut self, position: usize, now: Instant) {
        let Some(known) = self.servers.get_mut(position) else {
            return;
        };
        let away = AWAY_FIRST
            .saturating_mul(1 << known.failures.min(10))
            .min(AWAY_MAX);
        known.failures = known.failures.saturating_add(1);
        known.away_until = Some(now + away);
        known.measured = Some(now);
        self.prefer(now);
    }

    /// Records that a server responded without a leader. It is tried last; while no server has a
    /// leader, they take turns.
    pub(super) fn leaderless(&mut self, position: usize, now: Instant) {
        let Some(known) = self.servers.get_mut(position) else {
            return;
        };
        // Its latency is forgotten, so that being fast does not make it the preferred server again.
        known.seconds = None;
        known.away_until = Some(now + AWAY_MAX);
        known.measured = Some(now);
        self.prefer(now);
    }

    fn prefer(&mut self, now: Instant) {
        let seconds = |known: &ServerRecord| known.seconds.unwrap_or(f64::MAX);
        let recovered = self
            .servers
            .iter()
            .enumerate()
            .filter(|(_, known)| !known.is_away(now));
        let Some((best, known)) =
            recovered.min_by(|(_, a), (_, b)| seconds(a).total_cmp(&seconds(b)))
        else {
            return;
        };
        let used = self.servers[self.preferred];
        let clearly = used
            .seconds
            .is_some_and(|used| used > seconds(known) * CLEARLY + CLEARLY_SECONDS);
        if used.is_away(now) || clearly {
            self.preferred = best;
        }
    }

    /// Returns how long to wait before a read is sent to a second server: the 95th percentile of
    /// the recent latencies.
    pub(super) fn hedge_after(&self) -> Duration {
        if self.times.len() < TIMES_MIN {
            return HEDGE_UNKNOWN;
        }
        let mut times = self.times.clone();
        let at = times.len() * 95 / 100;
        let (_, percentile, _) = times.select_nth_unstable(at);
        (*percentile).max(HEDGE_MIN)
    }

    /// Withdraws one hedge from the budget; false when it is exhausted.
    pub(super) fn may_hedge(&mut self) -> bool {
        let granted = self.saved >= 1.0;
        if granted {
            self.saved -= 1.0;
        }
        granted
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_clearly_faster_server_is_preferred() {
        let mut ranking = ServerRanking::new(3);
        let now = Instant::now();
        assert_eq!(ranking.order(now, false), [0, 1, 2], "the configured order");
        ranking.responded(0, 5 * MS, now);
        ranking.responded(1, 4 * MS, now);
        assert_eq!(
            ranking.order(now, false),
            [0, 1, 2],
            "a slightly faster server is not preferred; unknown ones come last"
        );
        ranking.responded(2, MS, now);
        assert_eq!(ranking.order(now, false), [2, 1, 0]);
    }

    #[test]
    fn failed_server_comes_last_for_a_growing_time() {
        let mut ranking = ServerRanking::new(2);
        let now = Instant::now();
        ranking.failed(0, now);
        assert_eq!(ranking.order(now, false), [1, 0]);
        ranking.recovered(1, now);
        assert_eq!(
            ranking.order(now + AWAY_FIRST, false),
            [1, 0],
            "the preferred server stays"
        );
        ranking.failed(1, now + AWAY_FIRST);
        assert_eq!(ranking.order(now + AWAY_FIRST, false), [0, 1]);
        for _ in 0..20 {
            ranking.failed(0, now);
        }
        assert_eq!(
            ranking.order(now + MS, true),
            [1, 0],
            "if all are away, the one that returns first"
        );
        assert_eq!(ranking.order(now + AWAY_MAX, false).len(), 2);
    }

    #[test]
    fn servers_with_an_old_latency_are_tried() {
        let mut ranking = ServerRanking::new(2);
        let now = Instant::now();
        ranking.responded(0, MS, now);
        assert_eq!(ranking.order(now, true), [1, 0], "its latency is unknown");
        ranking.responded(1, 9 * MS, now);
        assert_eq!(ranking.order(now, true), [0, 1]);
        ranking.responded(0, MS, now + TRY_EVERY / 2);
        assert_eq!(ranking.order(now + TRY_EVERY, true), [1, 0]);
        ranking.failed(1, now + TRY_EVERY);
        assert_eq!(
            ranking.order(now + TRY_EVERY, true),
            [0, 1],
            "a server that is away is not measured"
        );
    }

    #[test]
    fn hedges_wait_for_the_percentile_and_stay_within_the_budget() {
        let mut ranking = ServerRanking::new(2);
        let now = Instant::now();
        assert_eq!(ranking.hedge_after(), HEDGE_UNKNOWN);
        for time in 1..=60 {
            ranking.responded(0, time * MS, now);
        }
        assert_eq!(ranking.hedge_after(), 58 * MS);
        let granted =
            |ranking: &mut ServerRanking| (0..100).take_while(|_| ranking.may_hedge()).count();
        assert_eq!(granted(&mut ranking), 10);
        for _ in 0..31 {
            ranking.responded(0, MS, now);
        }
        assert_eq!(granted(&mut ranking), 3, "one in ten");
    }

    proptest! {
        /// Whatever was recorded, the order contains every server once, and begins with one that is
        /// not away.
        #[test]
        fn every_server_stays_in_the_order(
            count in 1usize..6,
            seen in proptest::collection::vec((0usize..6, 0u32..4, 0u64..5000), 0..60),
            other: bool,
        ) {
            let mut ranking = ServerRanking::new(count);
            let mut now = Instant::now();
            for (position, what, time) in seen {
                now += Duration::from_millis(time);
                match what {
                    0 => ranking.failed(position, now),
                    1 => ranking.recovered(position, now),
                    2 => ranking.slower_than(position, Duration::from_millis(time), now),
                    _ => ranking.responded(position, Duration::from_millis(time), now),
                }
            }
            let order = ranking.order(now, other);
            let mut sorted = order.clone();
            sorted.sort_unstable();
            prop_assert_eq!(sorted, (0..count).collect::<Vec<_>>());
            let away = |position: usize| ranking.servers[position].is_away(now);
            prop_assert!(!away(order[0]) || (0..count).all(away));
            ranking.carry_over(&[None, Some(0)]);
            prop_assert_eq!(ranking.order(now, other).len(), 2);
        }
    }
}
