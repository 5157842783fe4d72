//! The pool of recent probe results of one service: load, age, and how often each may still be
//! used.
//!
//! One pool per service and process, shared by all balancers and threads, passed on from snapshot
//! to snapshot. Which endpoints are probed, and when, is decided in `load`.
//!
//! The rule is Prequal's (Wydrowski et al., NSDI 2024), softened. Endpoints come first if they are
//! not overloaded and their latency is near the lowest. Among those, or among all if there are
//! none, the one with the fewest requests in flight wins. As a result ages, its endpoint is assumed
//! to have more in flight.
//!
//! The pool has sixteen *places*. Each holds a result and its rank (see `probe_result`), which is
//! the rule as one number. Ranks are computed when a result arrives, grows too old, or was the
//! fastest and is used up. So a pick needs no lock: it takes the least rank, per weight, and counts
//! its own call by one compare-and-swap. Losing that race costs nothing: the pick stands, and the
//! winner's count is in the word.

use std::array::from_fn;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use super::probe_demand::ProbeDemand;
use super::probe_result::{
    AGE_MAX_MS, FLIGHT_MAX, MANTISSA_BITS, PLACES_MAX, POSITIONS_MAX, ProbeResult, Rank, USES_MAX,
    decode,
};
use super::{EndpointStats, Load};

/// The maximum number of results in the pool.
const RESULTS_MAX: usize = PLACES_MAX;
/// Latencies this near to the lowest count as equal, in units of 1/128 of a doubling (a factor of
/// 2.4): they are means of few samples, and within their noise requests in flight decide better.
const SLACK: u32 = 160;
/// Marks an unknown latency; greater than every real one.
const NO_LATENCY: u32 = u32::MAX >> 1;
/// Fewer results than this are not used.
const CHOICE_MIN: usize = 2;
/// The number of recent loads from which the overload threshold is computed.
const LOADS_KEPT: usize = 64;
/// The overload threshold is this percentile of the recent loads: the 2^-0.25 quantile.
const OVERLOAD_PERCENTILE: usize = 84;
/// The number of failures in a row beyond which the latency penalty does not grow.
const PENALTY_FAILURES_MAX: u32 = 8;
/// The number of results between two updates of how many picks may use a result.
const USES_UPDATE_EVERY: u64 = 16;
/// One in this many results of a failing endpoint is recorded without a penalty, so that its
/// recovery is noticed.
const PARDON_EVERY: u64 = 8;

/// Holds the most recent probe results of one service.
#[derive(Debug)]
#[repr(align(128))]
pub struct ProbePool {
    ranks: [AtomicU64; RESULTS_MAX],
    /// The last millisecond at which the ranks hold: then the oldest result is too old. 0 while
    /// there are too few.
    ranked_until_ms: AtomicU64,
    /// The lowest latency at the last ranking, as [`ProbeResult::latency`] has it.
    lowest_latency: AtomicU32,
    /// A server with more requests in flight than this is overloaded.
    threshold: AtomicU32,
    /// How many picks may use a new result.
    uses: AtomicU32,
    results: [AtomicU64; RESULTS_MAX],
    /// When the last result arrived.
    newest_ms: AtomicU64,
    demand: ProbeDemand,
    /// A ring buffer of the requests in flight of the last results.
    recent_loads: [AtomicU32; LOADS_KEPT],
    /// The number of results so far.
    arrivals: AtomicU64,
    /// The number of picks when `uses` was last updated.
    picks_at_uses_update: AtomicU64,
}

/// A usable result in its current state.
#[derive(Clone, Copy, Debug)]
struct UsableResult {
    result: ProbeResult,
    rank: Rank,
    /// The reported requests in flight, and the picks since.
    in_flight: u32,
    age_ms: u64,
}

/// A result that a pick may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Offer {
    rank: Rank,
    in_flight: u32,
}

impl Offer {
    /// Returns the position of its endpoint.
    pub(crate) fn position(self) -> usize {
        self.rank.position()
    }

    /// Returns the reported requests in flight, and the picks since.
    pub(crate) fn in_flight(self) -> u32 {
        self.in_flight
    }

    /// Reports whether its latency is clearly higher.
    pub(crate) fn is_slower_than(self, other: Self) -> bool {
        other.rank.latency() > 0 && self.rank.latency() > other.rank.latency() + SLACK
    }
}

/// The usable results, by place.
type Fresh = [Option<UsableResult>; RESULTS_MAX];

impl UsableResult {
    fn new(result: ProbeResult, rank: Rank, age_ms: u64) -> Self {
        // While a result is being replaced, the rank may belong to the other one and have more
        // uses.
        let picks = result.uses().saturating_sub(rank.uses());
        Self {
            result,
            rank,
            in_flight: (result.in_flight() + picks).min(FLIGHT_MAX),
            age_ms,
        }
    }

    /// Estimates how many requests the server got since it reported, in a service whose lowest
    /// latency is given as [`ProbeResult::latency`] has it.
    ///
    /// During one request about as many new ones arrive as are in flight, because other clients
    /// hold the same result. So the estimate grows with the age divided by the latency.
    fn requests_since(&self, lowest_latency: u32) -> u32 {
        // The exponent of an encoded latency is its binary logarithm in units of 64 µs, rounded
        // down, so a shift divides by it. This gives two to four requests per latency of age.
        let exponent = (lowest_latency >> MANTISSA_BITS).min(31);
        ((self.age_ms * 32) >> exponent) as u32
    }
}

impl Default for ProbePool {
    fn default() -> Self {
        Self {
            ranks: [const { AtomicU64::new(Rank::NONE.0) }; RESULTS_MAX],
            ranked_until_ms: AtomicU64::new(0),
            lowest_latency: AtomicU32::new(0),
            threshold: AtomicU32::new(0),
            uses: AtomicU32::new(1),
            results: [const { AtomicU64::new(0) }; RESULTS_MAX],
            newest_ms: AtomicU64::new(0),
            demand: ProbeDemand::default(),
            recent_loads: [const { AtomicU32::new(0) }; LOADS_KEPT],
            arrivals: AtomicU64::new(0),
            picks_at_uses_update: AtomicU64::new(0),
        }
    }
}

impl ProbePool {
    /// Takes the best result at `now_ms` of the service's clock whose endpoint `allows` accepts,
    /// and counts one more request in flight there; `None` when there are fewer than two results.
    #[inline]
    pub fn take(&self, now_ms: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        let best = self.best(now_ms, |position| allows(position).into())?;
        self.count(best, now_ms);
        Some(best.position())
    }

    /// Returns the best result, with requests in flight counted per weight; a weight of 0 excludes
    /// an endpoint. `None` when fewer than two results are left. Tells the prober that a pick needs
    /// results.
    pub(crate) fn best(&self, now_ms: u64, weight_at: impl Fn(usize) -> u32) -> Option<Offer> {
        self.demand.count();

        if now_ms > self.ranked_until_ms.load(Relaxed) {
            let has_choice = self.renew_ranks(now_ms);
            if !has_choice {
                return None;
            }
        }

        let mut choices = 0;
        let mut best = None;
        for rank in self.usable() {
            let weight = weight_at(rank.position());
            if weight == 0 {
                continue;
            }
            choices += 1;
            let key = rank.per_weight(weight);
            if best.as_ref().is_none_or(|(best_key, _)| key < *best_key) {
                best = Some((key, rank));
            }
        }

        if choices < CHOICE_MIN {
            return None;
        }
        best.map(|(_, rank)| self.offer(rank))
    }

    /// Returns the result of an endpoint, if it has one. Valid after [`Self::best`] returned one.
    pub(crate) fn offer_of(&self, position: usize) -> Option<Offer> {
        self.usable()
            .find(|rank| rank.position() == position)
            .map(|rank| self.offer(rank))
    }

    /// Reports whether requests overlap at many servers, so that queues may form.
    pub(crate) fn is_busy(&self) -> bool {
        self.threshold.load(Relaxed) > 1
    }

    fn usable(&self) -> impl Iterator<Item = Rank> {
        self.ranks
            .iter()
            .map(|rank| Rank(rank.load(Relaxed)))
            .filter(|rank| *rank != Rank::NONE)
    }

    fn offer(&self, rank: Rank) -> Offer {
        let result = ProbeResult(self.results[rank.place()].load(Relaxed));
        Offer {
            rank,
            in_flight: UsableResult::new(result, rank, 0).in_flight,
        }
    }

    /// Counts a pick on a result, which is removed with its last use.
    #[inline]
    pub(crate) fn count(&self, offer: Offer, now_ms: u64) {
        let rank = offer.rank;
        let next = rank.picked();
        // If another thread changed the rank first, the pick stands and goes uncounted.
        let _ = self.ranks[rank.place()].compare_exchange(rank.0, next.0, Relaxed, Relaxed);
        if next == Rank::NONE {
            self.used_up(rank, now_ms);
        }
    }

    /// Ranks the remaining results after one was used up, if too few are left or that one had the
    /// lowest latency, on which all ranks depend.
    #[inline(never)]
    fn used_up(&self, removed: Rank, now_ms: u64) {
        let remaining = self.usable().count();
        if remaining < CHOICE_MIN || removed.latency() <= self.lowest_latency.load(Relaxed) {
            self.update_ranks(&self.fresh(now_ms), now_ms);
        }
    }

    /// Ranks the results again after the ranks have expired. Returns whether enough results are
    /// left to choose from.
    #[cold]
    fn renew_ranks(&self, now_ms: u64) -> bool {
        if self.has_only_old_results(now_ms) {
            return false;
        }
        self.update_ranks(&self.fresh(now_ms), now_ms);
        now_ms <= self.ranked_until_ms.load(Relaxed)
    }

    /// Reports whether even the newest result is too old. The times in the results cannot tell,
    /// because they wrap. They are unambiguous only while results arrive, since each arrival
    /// removes those that are too old.
    fn has_only_old_results(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.newest_ms.load(Relaxed)) > AGE_MAX_MS
    }

    /// Reads the results that are neither used up nor too old.
    fn fresh(&self, now_ms: u64) -> Fresh {
        from_fn(|place| {
            let result = ProbeResult(self.results[place].load(Relaxed));
            let rank = Rank(self.ranks[place].load(Relaxed));
            let age_ms = result.age_ms(now_ms);
            let is_usable = rank != Rank::NONE && age_ms <= AGE_MAX_MS;
            is_usable.then(|| UsableResult::new(result, rank, age_ms))
        })
    }

    /// Precomputes the order in which picks prefer the probe results, so that a pick only has to
    /// find the lowest rank. `fresh` has the usable result, if any, in each place (array slot) of
    /// the pool.
    ///
    /// 1. Overloaded and slow endpoints come last. *Overloaded* means more requests in flight than
    ///    the [`OVERLOAD_PERCENTILE`] of the recent results. *Slow* means more than about 2.4 times
    ///    the lowest latency of the endpoints that are not overloaded.
    /// 2. Within each of the two groups, fewer requests in flight rank better. They are the
    ///    reported ones, this process's picks since, and an estimate that grows with the age.
    ///
    /// That estimate grows alike for all results, so time alone needs no new ranking until the
    /// oldest result expires.
    fn update_ranks(&self, fresh: &Fresh, now_ms: u64) {
        let overload_threshold = self.threshold.load(Relaxed);

        let mut usable_results = 0;
        let mut oldest_age_ms = 0;
        let mut lowest_latency = NO_LATENCY;
        for usable in fresh.iter().flatten() {
            usable_results += 1;
            oldest_age_ms = oldest_age_ms.max(usable.age_ms);
            // Overloaded servers, and those without a latency, say nothing about how fast a server
            // can be.
            if usable.in_flight <= overload_threshold && usable.result.latency() > 0 {
                lowest_latency = lowest_latency.min(usable.result.latency());
            }
        }

        // Latencies are stored as logarithms, so this addition multiplies by about 2.4.
        let latency_limit = lowest_latency.saturating_add(SLACK);
        for (place, (stored_rank, usable)) in self.ranks.iter().zip(fresh).enumerate() {
            let Some(usable) = usable else {
                stored_rank.store(Rank::NONE.0, Relaxed);
                continue;
            };

            let is_overloaded = usable.in_flight > overload_threshold;
            let is_slow = usable.result.latency() > latency_limit;
            let rank = Rank::new(
                usable.result,
                place,
                usable.rank.uses(),
                usable.in_flight + usable.requests_since(lowest_latency),
                is_overloaded || is_slow,
            );
            if rank != usable.rank {
                // If a concurrent pick has changed the rank, the exchange fails. That is fine: the
                // pick has counted its call there, which matters more than this update.
                let _ = stored_rank.compare_exchange(usable.rank.0, rank.0, Relaxed, Relaxed);
            }
        }

        // With too few results the ranks expire at once, so that no pick uses them.
        let ranked_until_ms = if usable_results < CHOICE_MIN {
            0
        } else {
            ProbeResult::usable_until_ms(oldest_age_ms, now_ms)
        };
        self.lowest_latency.store(lowest_latency, Relaxed);
        self.ranked_until_ms.store(ranked_until_ms, Relaxed);
    }

    /// Records the load that the endpoint at a position reported at `now_ms`, in its statistics and
    /// in the pool.
    ///
    /// The result replaces the endpoint's earlier one, else one that is used up or too old, else
    /// the oldest and the worst in turn. An endpoint whose last calls failed is recorded as slower
    /// than it reports, because failing is fast.
    pub fn note(&self, position: usize, stats: &EndpointStats, load: Load, now_ms: u64) {
        stats.note_report(load, now_ms);
        self.insert(position, stats, load, now_ms);
    }

    /// Records a local estimate of the load of an endpoint that does not reply to probes. Unlike
    /// [`Self::note`], this does not store the load in `stats` as the endpoint's own report.
    pub fn stand_in(&self, position: usize, stats: &EndpointStats, load: Load, now_ms: u64) {
        self.insert(position, stats, load, now_ms);
    }

    /// Adds a load to the pool as the probe result of the endpoint at `position`.
    ///
    /// Each place of the pool holds a result and its rank, a number by which a pick finds the best
    /// result without a lock. Ranks depend on each other, so all are computed again.
    fn insert(&self, position: usize, stats: &EndpointStats, load: Load, now_ms: u64) {
        // The coarse clock ticks only on demand. Keep it ticking until this result has expired.
        stats.clock().keep_until(now_ms + AGE_MAX_MS + 1);
        // A result is packed into one word, which has no room for a larger position.
        if position >= POSITIONS_MAX {
            return;
        }

        // `arrival` is the sequence number of this result.
        let arrival = self.arrivals.fetch_add(1, Relaxed);
        self.update_threshold(arrival, load.in_flight);
        if arrival.is_multiple_of(USES_UPDATE_EVERY) {
            self.update_uses();
        }

        // An endpoint that fails at once reports a low latency, and would attract calls.
        let latency = self.penalized_latency_us(stats, load.latency, arrival, now_ms);
        // Picks may outnumber probes, so a result serves several picks before it is removed.
        let uses = self.uses.load(Relaxed);
        let result = ProbeResult::new(position, Load { latency, ..load }, now_ms, uses);

        self.clear_if_all_expired(now_ms);

        // A place is in use while it has a rank, so the result needs one now. It is provisional:
        // `update_ranks` below decides whether the result comes last, as slow or overloaded.
        let mut fresh = self.fresh(now_ms);
        let place = self.place_for(position, arrival, &fresh);
        let comes_last = false;
        let rank = Rank::new(result, place, uses, load.in_flight, comes_last);
        self.results[place].store(result.0, Relaxed);
        self.ranks[place].store(rank.0, Relaxed);

        let age_ms = 0;
        fresh[place] = Some(UsableResult::new(result, rank, age_ms));
        self.update_ranks(&fresh, now_ms);
    }

    /// Records `now_ms` as the arrival of the newest result. If even the previous one has expired,
    /// empties the pool: the timestamps in results wrap around, and could look recent again.
    #[inline]
    fn clear_if_all_expired(&self, now_ms: u64) {
        let previous_arrival_ms = self.newest_ms.fetch_max(now_ms, Relaxed);
        if now_ms.saturating_sub(previous_arrival_ms) > AGE_MAX_MS {
            for rank in &self.ranks {
                rank.store(Rank::NONE.0, Relaxed);
            }
        }
    }

    /// Returns the latency to record for an endpoint. Failing is fast, so a failing endpoint gets
    /// a multiple of the median latency at least, which doubles with each failure in a row.
    fn penalized_latency_us(
        &self,
        stats: &EndpointStats,
        reported_us: u32,
        arrival: u64,
        now_ms: u64,
    ) -> u32 {
        let failures = stats.failures_in_row().min(PENALTY_FAILURES_MAX);
        if failures == 0 || arrival.is_multiple_of(PARDON_EVERY) {
            return reported_us;
        }
        reported_us
            .max(self.median_latency_us(now_ms))
            .saturating_mul(2 << failures)
    }

    /// Chooses the place (array slot) of the pool in which a new probe result of the endpoint at
    /// `position` is stored: that of its earlier result, or else an empty one. In `fresh`, a place
    /// is `None` if it is empty, or if its result is used up or too old.
    ///
    /// A full pool evicts its oldest and its worst result alternately. Picks use up the best
    /// results, so the bad ones would otherwise accumulate. `arrival`, the sequence number of the
    /// new result, decides which.
    fn place_for(&self, position: usize, arrival: u64, fresh: &Fresh) -> usize {
        let overload_threshold = self.threshold.load(Relaxed);

        let mut same_endpoint = None;
        let mut empty = None;
        // The highest `(age, place)` and `(badness, place)` so far.
        let mut oldest = (0, 0);
        let mut worst = (0, 0);
        for (place, usable) in fresh.iter().enumerate() {
            let Some(usable) = usable else {
                empty = Some(place);
                continue;
            };
            if usable.result.position() == position {
                same_endpoint = Some(place);
            }
            oldest = oldest.max((usable.age_ms, place));

            // The shift makes every overloaded server worse than any slow one.
            let is_overloaded = usable.in_flight > overload_threshold;
            let badness = if is_overloaded {
                u64::from(usable.in_flight) << 32
            } else {
                usable.result.latency().into()
            };
            worst = worst.max((badness, place));
        }

        let (_, evicted) = if arrival.is_multiple_of(2) {
            oldest
        } else {
            worst
        };
        same_endpoint.or(empty).unwrap_or(evicted)
    }

    /// Adds a load to the recent ones, and updates the overload threshold from them.
    fn update_threshold(&self, arrival: u64, in_flight: u32) {
        let replaced = self.recent_loads[arrival as usize % LOADS_KEPT].swap(in_flight, Relaxed);

        // A percentile does not move when a load is replaced by one on the same side of it.
        let threshold = self.threshold.load(Relaxed);
        let is_full = arrival >= LOADS_KEPT as u64;
        if is_full && replaced.cmp(&threshold) == in_flight.cmp(&threshold) {
            return;
        }

        let mut loads = [0; LOADS_KEPT];
        for (load, recent) in loads.iter_mut().zip(&self.recent_loads) {
            *load = recent.load(Relaxed);
        }
        let count = (arrival + 1).min(LOADS_KEPT as u64) as usize;
        let nth = count * OVERLOAD_PERCENTILE / 100;
        let (_, percentile, _) = loads[..count].select_nth_unstable(nth);
        self.threshold.store(*percentile, Relaxed);
    }

    /// Updates how many picks may use one result: one, unless fewer results than picks arrive. This
    /// is the paper's budget, with removals only when a result arrives.
    fn update_uses(&self) {
        let picks = self.demand.picks();
        let new_picks = picks.wrapping_sub(self.picks_at_uses_update.swap(picks, Relaxed));

        // The picks per result, and half as many again.
        let uses = (new_picks * 3)
            .div_ceil(USES_UPDATE_EVERY * 2)
            .clamp(1, USES_MAX.into());
        self.uses.store(uses as u32, Relaxed);
    }

    /// Returns the median latency of the pool; 0 when it is empty.
    fn median_latency_us(&self, now_ms: u64) -> u32 {
        let mut latencies = [0; RESULTS_MAX];
        let mut count = 0;
        for usable in self.fresh(now_ms).iter().flatten() {
            latencies[count] = usable.result.latency();
            count += 1;
        }

        let latencies = &mut latencies[..count];
        latencies.sort_unstable();
        latencies
            .get(count / 2)
            .map_or(0, |latency| decode(*latency))
    }

    /// Returns the number of picks.
    #[must_use]
    pub fn picks(&self) -> u64 {
        self.demand.picks()
    }

    /// Returns the number of results recorded.
    #[must_use]
    pub fn noted(&self) -> u64 {
        self.arrivals.load(Relaxed)
    }

    /// Returns how many results may be used at `now_ms`.
    #[must_use]
    pub fn len(&self, now_ms: u64) -> usize {
        if self.has_only_old_results(now_ms) {
            return 0;
        }
        self.fresh(now_ms).iter().flatten().count()
    }

    /// Registers the caller as the one prober of the pool, to be woken by the first pick after
    /// [`Self::sleep`]. Returns false if there already is one.
    pub(crate) fn employ(&self) -> bool {
        self.demand.employ()
    }

    /// Waits for the first pick after [`Self::sleep`].
    pub(crate) async fn woken(&self) {
        self.demand.woken().await;
    }

    /// Removes the prober.
    pub(crate) fn dismiss(&self) {
        self.demand.dismiss();
    }

    /// Marks the prober as asleep until the next pick. False, and not marked, when there were picks
    /// beyond `picks`.
    pub(crate) fn sleep(&self, picks: u64) -> bool {
        self.demand.sleep(picks)
    }
}

#[cfg(test)]
#[path = "probe_pool_tests.rs"]
mod tests;
