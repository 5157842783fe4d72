//! Decides which server is tried first, and when a read is also sent to a second one.
//!
//! A moving average of the latency of non-blocking reads orders the servers. The preferred server
//! stays until another one is clearly faster, so that equal servers do not alternate. A server that
//! failed is tried last, for a growing time. Now and then a read goes to a server whose latency is
//! unknown or old. A read that takes longer than 95 % of the recent ones may be sent to a second
//! server ("The Tail at Scale", Dean and Barroso, 2013), for at most one in ten reads. Pure: time
//! is an argument. Used by `servers`.

use std::time::Duration;

use tokio::time::Instant;

/// Weight of a new sample in the average.
const SAMPLE_WEIGHT: f64 = 0.2;
/// How much faster than the preferred server another must be: by half, and by a millisecond.
const FASTER_BY_FACTOR: f64 = 1.5;
const FASTER_BY_SECONDS: f64 = 1e-3;
/// The age at which a server's latency is measured again.
const MEASURE_EVERY: Duration = Duration::from_secs(30);
/// How long a failed server is ranked last: after its first failure, and the maximum.
const BACKOFF_FIRST: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// Number of remembered latencies, and the minimum for a percentile.
const LATENCIES_MAX: usize = 64;
const LATENCIES_MIN: usize = 16;
/// The hedging delay while too few latencies are known, and the minimum delay.
const HEDGE_UNKNOWN: Duration = Duration::from_millis(100);
const HEDGE_MIN: Duration = Duration::from_millis(2);
/// The amount that each read adds to the hedging budget, of which a hedge costs one, and the
/// maximum of the budget.
const BUDGET_PER_READ: f64 = 0.1;
const BUDGET_MAX: f64 = 10.0;

/// Orders servers, which are identified by their position.
#[derive(Debug)]
pub(super) struct ServerRanking {
    servers: Vec<ServerRecord>,
    preferred: usize,
    // The latest latencies, as a ring buffer.
    latencies: Vec<Duration>,
    next_latency: usize,
    hedge_budget: f64,
}

#[derive(Debug, Clone, Copy, Default)]
struct ServerRecord {
    /// The moving average; none while it is unknown.
    latency_seconds: Option<f64>,
    measured_at: Option<Instant>,
    /// Failures in a row.
    failures: u32,
    /// Until when the server is ranked last.
    backoff_until: Option<Instant>,
}

impl ServerRecord {
    fn is_backing_off(&self, now: Instant) -> bool {
        self.backoff_until.is_some_and(|until| now < until)
    }

    /// Returns the latency by which servers are compared. An unknown one counts as the worst.
    fn seconds_or_max(&self) -> f64 {
        self.latency_seconds.unwrap_or(f64::MAX)
    }

    fn needs_measuring(&self, now: Instant) -> bool {
        self.measured_at
            .is_none_or(|then| now.saturating_duration_since(then) >= MEASURE_EVERY)
    }
}

impl ServerRanking {
    pub(super) fn new(count: usize) -> Self {
        Self {
            servers: vec![ServerRecord::default(); count],
            preferred: 0,
            latencies: Vec::new(),
            next_latency: 0,
            hedge_budget: BUDGET_MAX / 2.0,
        }
    }

    /// Applies a new list of servers; `old_positions` gives each server's position in the old list.
    pub(super) fn carry_over(&mut self, old_positions: &[Option<usize>]) {
        // If the preferred server has left, the first one takes its place.
        self.preferred = old_positions
            .iter()
            .position(|old| *old == Some(self.preferred))
            .unwrap_or(0);

        self.servers = old_positions
            .iter()
            .map(|old| old.and_then(|position| self.servers.get(position).copied()))
            .map(Option::unwrap_or_default)
            .collect();
    }

    /// Returns all servers in the order in which they are tried. With `explore` the first may be
    /// one whose latency is unknown or old.
    pub(super) fn order(&self, now: Instant, explore: bool) -> Vec<usize> {
        let explored = if explore {
            self.next_to_measure(now)
        } else {
            None
        };

        // The sort is stable, so equal servers stay in their configured order.
        let mut order: Vec<usize> = (0..self.servers.len()).collect();
        order.sort_by(|&a, &b| {
            let explored_first = (explored == Some(b)).cmp(&(explored == Some(a)));
            // Servers that back off come last, in the order in which they return.
            let available_first = self.backoff_end(a, now).cmp(&self.backoff_end(b, now));
            let faster_first = self.ranked_seconds(a).total_cmp(&self.ranked_seconds(b));
            explored_first.then(available_first).then(faster_first)
        });
        order
    }

    /// Returns when the backoff of a server ends; none if it does not back off.
    fn backoff_end(&self, position: usize, now: Instant) -> Option<Instant> {
        let backoff_until = self.servers[position].backoff_until;
        backoff_until.filter(|until| now < *until)
    }

    /// Returns the latency by which a server is sorted. The preferred one is ahead of all others.
    fn ranked_seconds(&self, position: usize) -> f64 {
        if position == self.preferred {
            -1.0
        } else {
            self.servers[position].seconds_or_max()
        }
    }

    /// Returns the available server with the oldest latency, if that is due to be measured again.
    fn next_to_measure(&self, now: Instant) -> Option<usize> {
        self.servers
            .iter()
            .enumerate()
            .filter(|(_, server)| !server.is_backing_off(now) && server.needs_measuring(now))
            .min_by_key(|(_, server)| server.measured_at)
            .map(|(position, _)| position)
    }

    /// Records the latency of a non-blocking read.
    pub(super) fn responded(&mut self, position: usize, after: Duration, now: Instant) {
        if self.latencies.len() < LATENCIES_MAX {
            self.latencies.push(after);
        } else {
            self.latencies[self.next_latency] = after;
        }
        self.next_latency = (self.next_latency + 1) % LATENCIES_MAX;

        self.hedge_budget = (self.hedge_budget + BUDGET_PER_READ).min(BUDGET_MAX);
        self.measure(position, after, now);
    }

    /// Records that a read was still pending after this time, when another server responded.
    pub(super) fn slower_than(&mut self, position: usize, after: Duration, now: Instant) {
        let Some(server) = self.servers.get(position) else {
            return;
        };

        // The time is only a lower bound, so it may raise the average but never lower it.
        let is_above_average = server
            .latency_seconds
            .is_none_or(|average| after.as_secs_f64() > average);
        if is_above_average {
            self.measure(position, after, now);
        }
    }

    /// Adds a sample to the moving average of a server.
    fn measure(&mut self, position: usize, after: Duration, now: Instant) {
        let Some(server) = self.servers.get_mut(position) else {
            return;
        };

        let sample = after.as_secs_f64();
        server.latency_seconds = Some(match server.latency_seconds {
            Some(average) => average + SAMPLE_WEIGHT * (sample - average),
            None => sample,
        });
        server.measured_at = Some(now);
        self.recovered(position, now);
    }

    /// Records that a server responded to a request whose duration says nothing about its latency.
    pub(super) fn recovered(&mut self, position: usize, now: Instant) {
        let Some(server) = self.servers.get_mut(position) else {
            return;
        };
        server.failures = 0;
        server.backoff_until = None;
        self.update_preferred(now);
    }

    /// Records that a server did not respond, or with a 5xx.
    pub(super) fn failed(&mut self, position: usize, now: Instant) {
        let Some(server) = self.servers.get_mut(position) else {
            return;
        };

        let backoff = BACKOFF_FIRST
            .saturating_mul(1 << server.failures.min(10))
            .min(BACKOFF_MAX);
        server.failures = server.failures.saturating_add(1);
        server.backoff_until = Some(now + backoff);
        server.measured_at = Some(now);
        self.update_preferred(now);
    }

    /// Records that a server responded without a leader. It is tried last; while no server has a
    /// leader, they take turns.
    pub(super) fn leaderless(&mut self, position: usize, now: Instant) {
        let Some(server) = self.servers.get_mut(position) else {
            return;
        };

        // Its latency is forgotten, so that being fast does not make it the preferred server again.
        server.latency_seconds = None;
        server.backoff_until = Some(now + BACKOFF_MAX);
        server.measured_at = Some(now);
        self.update_preferred(now);
    }

    /// Makes the fastest available server the preferred one, if the present one backs off or is
    /// clearly slower.
    fn update_preferred(&mut self, now: Instant) {
        let fastest = self
            .servers
            .iter()
            .enumerate()
            .filter(|(_, server)| !server.is_backing_off(now))
            .min_by(|(_, a), (_, b)| a.seconds_or_max().total_cmp(&b.seconds_or_max()));
        let Some((position, fastest)) = fastest else {
            return;
        };

        // The margin keeps equal servers from alternating.
        let preferred = self.servers[self.preferred];
        let threshold = fastest.seconds_or_max() * FASTER_BY_FACTOR + FASTER_BY_SECONDS;
        let is_clearly_slower = preferred
            .latency_seconds
            .is_some_and(|seconds| seconds > threshold);
        if preferred.is_backing_off(now) || is_clearly_slower {
            self.preferred = position;
        }
    }

    /// Returns how long to wait before a read is sent to a second server: the 95th percentile of
    /// the recent latencies.
    pub(super) fn hedge_after(&self) -> Duration {
        if self.latencies.len() < LATENCIES_MIN {
            return HEDGE_UNKNOWN;
        }

        // A copy, because the selection would reorder the ring buffer.
        let mut latencies = self.latencies.clone();
        let at = latencies.len() * 95 / 100;
        let (_, percentile, _) = latencies.select_nth_unstable(at);
        (*percentile).max(HEDGE_MIN)
    }

    /// Withdraws one hedge from the budget; false when it is exhausted.
    pub(super) fn may_hedge(&mut self) -> bool {
        let granted = self.hedge_budget >= 1.0;
        if granted {
            self.hedge_budget -= 1.0;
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
            ranking.order(now + BACKOFF_FIRST, false),
            [1, 0],
            "the preferred server stays"
        );
        ranking.failed(1, now + BACKOFF_FIRST);
        assert_eq!(ranking.order(now + BACKOFF_FIRST, false), [0, 1]);
        for _ in 0..20 {
            ranking.failed(0, now);
        }
        assert_eq!(
            ranking.order(now + MS, true),
            [1, 0],
            "if all are away, the one that returns first"
        );
        assert_eq!(ranking.order(now + BACKOFF_MAX, false).len(), 2);
    }

    #[test]
    fn servers_with_an_old_latency_are_tried() {
        let mut ranking = ServerRanking::new(2);
        let now = Instant::now();
        ranking.responded(0, MS, now);
        assert_eq!(ranking.order(now, true), [1, 0], "its latency is unknown");
        ranking.responded(1, 9 * MS, now);
        assert_eq!(ranking.order(now, true), [0, 1]);
        ranking.responded(0, MS, now + MEASURE_EVERY / 2);
        assert_eq!(ranking.order(now + MEASURE_EVERY, true), [1, 0]);
        ranking.failed(1, now + MEASURE_EVERY);
        assert_eq!(
            ranking.order(now + MEASURE_EVERY, true),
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
            let away = |position: usize| ranking.servers[position].is_backing_off(now);
            prop_assert!(!away(order[0]) || (0..count).all(away));
            ranking.carry_over(&[None, Some(0)]);
            prop_assert_eq!(ranking.order(now, other).len(), 2);
        }
    }
}
