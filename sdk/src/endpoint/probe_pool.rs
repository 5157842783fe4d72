//! The pool of recent probe results of one service: load, age, and how often each may still be
//! used.
//!
//! One pool per service and process, shared by all balancers and threads, passed on from snapshot
//! to snapshot. A pick needs no lock: it takes the least of sixteen ranks, per weight, and counts
//! the call it is about to add by one compare-and-swap. Losing that race costs nothing: the pick
//! stands, and the winner's count is in the word. Results are ranked when one arrives, grows too
//! old or was the fastest and is used up, not by each pick. The rule is Prequal's (Wydrowski et
//! al., NSDI 2024), softened: of the endpoints that are not overloaded and whose latency is
//! near the lowest, the one with the fewest requests in flight, else the one with the fewest of
//! all; in flight counts for more as a result ages. Which endpoints are probed, and when, is
//! decided in `load`.

use std::array::from_fn;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use super::probe_demand::ProbeDemand;
use super::probe_result::{
    AGE_MAX, FLIGHT_MAX, PLACES_MAX, POSITIONS_MAX, ProbeResult, Rank, USES_MAX, decode,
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
const SEEN: usize = 64;
/// The number of results between two updates of the reuse budget.
const BUDGET_EVERY: u64 = 16;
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
    until: AtomicU64,
    /// The lowest latency at the last ranking, as [`ProbeResult::latency`] has it.
    least: AtomicU32,
    /// A server with more requests in flight than this is overloaded.
    threshold: AtomicU32,
    /// How many picks may use a new result.
    uses: AtomicU32,
    result: [AtomicU64; RESULTS_MAX],
    /// When the last result arrived, in milliseconds.
    newest: AtomicU64,
    demand: ProbeDemand,
    seen: [AtomicU32; SEEN],
    noted: AtomicU64,
    /// The number of picks when `uses` was last updated.
    picked: AtomicU64,
}

/// A usable result in its current state.
#[derive(Clone, Copy, Debug)]
struct UsableResult {
    result: ProbeResult,
    rank: Rank,
    in_flight: u32,
    /// In milliseconds.
    age: u64,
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
    fn new(result: ProbeResult, rank: Rank, age: u64) -> Self {
        // While a result is being replaced, the rank may belong to the other one and have more
        // uses.
        let picks = result.uses().saturating_sub(rank.uses());
        Self {
            result,
            rank,
            in_flight: (result.in_flight() + picks).min(FLIGHT_MAX),
            age,
        }
    }
}

impl Default for ProbePool {
    fn default() -> Self {
        Self {
            ranks: [const { AtomicU64::new(Rank::NONE.0) }; RESULTS_MAX],
            until: AtomicU64::new(0),
            least: AtomicU32::new(0),
            threshold: AtomicU32::new(0),
            uses: AtomicU32::new(1),
            result: [const { AtomicU64::new(0) }; RESULTS_MAX],
            newest: AtomicU64::new(0),
            demand: ProbeDemand::default(),
            seen: [const { AtomicU32::new(0) }; SEEN],
            noted: AtomicU64::new(0),
            picked: AtomicU64::new(0),
        }
    }
}

impl ProbePool {
    /// Takes the best result at `now` (milliseconds of the service's clock) whose endpoint `allows`
    /// accepts, and counts one more request in flight there; `None` when there are fewer than
    /// two results.
    #[inline]
    pub fn take(&self, now: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        let best = self.best(now, |position| allows(position).into())?;
        self.count(best, now);
        Some(best.position())
    }

    /// Returns the best result at `now`, with requests in flight counted per weight; a weight of 0
    /// excludes an endpoint. `None` when fewer than two results are left. Tells the prober that
    /// a pick needs results.
    pub(crate) fn best(&self, now: u64, weight: impl Fn(usize) -> u32) -> Option<Offer> {
        self.demand.count();
        if now > self.until.load(Relaxed) && !self.is_choice(now) {
            return None;
        }
        let mut count = 0;
        let weighted = self
            .usable()
            .map(|rank| (rank, weight(rank.position())))
            .filter(|(_, weight)| *weight > 0);
        let (best, _) = weighted
            .inspect(|_| count += 1)
            .min_by_key(|(rank, weight)| rank.per_weight(*weight))?;
        (count >= CHOICE_MIN).then(|| self.offer(best))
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
        let result = ProbeResult(self.result[rank.place()].load(Relaxed));
        Offer {
            rank,
            in_flight: UsableResult::new(result, rank, 0).in_flight,
        }
    }

    /// Counts a pick on a result, which is removed with its last use.
    #[inline]
    pub(crate) fn count(&self, offer: Offer, now: u64) {
        let best = offer.rank;
        let next = best.picked();
        let _ = self.ranks[best.place()].compare_exchange(best.0, next.0, Relaxed, Relaxed);
        if next == Rank::NONE {
            self.used_up(best, now);
        }
    }

    /// Ranks the remaining results where their order may change because the lowest latency does.
    #[inline(never)]
    fn used_up(&self, last: Rank, now: u64) {
        let left = self.usable().count();
        if left < CHOICE_MIN || last.latency() <= self.least.load(Relaxed) {
            self.rank(&self.fresh(now), now);
        }
    }

    /// Reports whether there are enough results, when the ranks no longer hold.
    #[cold]
    fn is_choice(&self, now: u64) -> bool {
        // Times are unambiguous while results arrive, because each arrival removes those that are
        // too old.
        if now.saturating_sub(self.newest.load(Relaxed)) > AGE_MAX {
            return false;
        }
        self.rank(&self.fresh(now), now);
        now <= self.until.load(Relaxed)
    }

    fn fresh(&self, now: u64) -> Fresh {
        from_fn(|place| {
            let result = ProbeResult(self.result[place].load(Relaxed));
            let rank = Rank(self.ranks[place].load(Relaxed));
            let age = result.age(now);
            (rank != Rank::NONE && age <= AGE_MAX).then(|| UsableResult::new(result, rank, age))
        })
    }

    /// Ranks results as they are at `now`. Between two rankings the order changes only by what
    /// picks count: ageing affects all results alike.
    fn rank(&self, fresh: &Fresh, now: u64) {
        let threshold = self.threshold.load(Relaxed);
        let mut count = 0;
        let mut oldest = 0;
        let mut least = NO_LATENCY;
        for usable in fresh.iter().flatten() {
            count = count + 1;
            oldest = oldest.max(usable.age);
            // Overloaded servers, and those without a latency, say nothing about how fast a server
            // can be.
            if usable.in_flight <= threshold && usable.result.latency() > 0 {
                least = least.min(usable.result.latency());
            }
        }
        let limit = least.saturating_add(SLACK);
        // During one request about as many new ones arrive as are in flight, because other clients
        // hold the same result: in flight grows by one per latency of age, to within a
        // factor of two.
        let turnover = (least >> 7).min(31);
        for (place, (slot, usable)) in self.ranks.iter().zip(fresh).enumerate() {
            let Some(usable) = usable else {
                slot.store(Rank::NONE.0, Relaxed);
                continue;
            };
            let come = (usable.age << 5 >> turnover) as u32;
            let comes_last = usable.in_flight > threshold || usable.result.latency() > limit;
            let rank = Rank::new(
                usable.result,
                place,
                usable.rank.uses(),
                usable.in_flight + come,
                comes_last,
            );
            if rank != usable.rank {
                // A pick that came in between has counted its call, which matters more.
                let _ = slot.compare_exchange(usable.rank.0, rank.0, Relaxed, Relaxed);
            }
        }
        let until = if count < CHOICE_MIN {
            0
        } else {
            ProbeResult::believed_until(oldest, now)
        };
        self.least.store(least, Relaxed);
        self.until.store(until, Relaxed);
    }

    /// Records the load that the endpoint at a position reported at `now`: in its statistics, and
    /// in the pool in place of its earlier result, else of one that is used up or too old, else
    /// of the oldest and the worst in turn. An endpoint whose last calls failed is recorded as
    /// slower than it reports, because failing is fast.
    pub fn note(&self, position: usize, stats: &EndpointStats, load: Load, now: u64) {
        stats.note_report(load, now);
        self.stand_in(position, stats, load, now);
    }

    /// Records an estimate for an endpoint that reports nothing itself; as [`Self::note`], without
    /// changing its statistics.
    pub fn stand_in(&self, position: usize, stats: &EndpointStats, load: Load, now: u64) {
        stats.clock().keep_until(now + AGE_MAX + 1);
        if position >= POSITIONS_MAX {
            return;
        }
        let noted = self.noted.fetch_add(1, Relaxed);
        self.see(noted, load.in_flight);
        if noted.is_multiple_of(BUDGET_EVERY) {
            self.update_uses();
        }
        let failures = stats.failures_in_row().min(8);
        let latency = if failures > 0 && !noted.is_multiple_of(PARDON_EVERY) {
            load.latency
                .max(self.typical(now))
                .saturating_mul(2 << failures)
        } else {
            load.latency
        };
        let uses = self.uses.load(Relaxed);
        let result = ProbeResult::new(position, Load { latency, ..load }, now, uses);
        if now.saturating_sub(self.newest.fetch_max(now, Relaxed)) > AGE_MAX {
            // All results are too old, and by the wrapped times some might look recent.
            self.ranks
                .iter()
                .for_each(|rank| rank.store(Rank::NONE.0, Relaxed));
        }
        let mut fresh = self.fresh(now);
        let place = self.place_for(position, noted, &fresh);
        let rank = Rank::new(result, place, uses, load.in_flight, false);
        self.result[place].store(result.0, Relaxed);
        self.ranks[place].store(rank.0, Relaxed);
        fresh[place] = Some(UsableResult::new(result, rank, 0));
        self.rank(&fresh, now);
    }

    /// Returns the place of a new result.
    fn place_for(&self, from: usize, noted: u64, fresh: &Fresh) -> usize {
        let threshold = self.threshold.load(Relaxed);
        let mut empty = None;
        let mut same = None;
        let mut oldest = (0, 0);
        let mut worst = (0, 0);
        for (place, usable) in fresh.iter().enumerate() {
            let Some(usable) = usable else {
                empty = Some(place);
                continue;
            };
            if usable.result.position() == from {
                same = Some(place);
            }
            oldest = oldest.max((usable.age, place));
            let is_hot = usable.in_flight > threshold;
            let badness = if is_hot {
                u64::from(usable.in_flight) << 32
            } else {
                usable.result.latency().into()
            };
            worst = worst.max((badness, place));
        }
        same.or(empty)
            .unwrap_or(if noted & 1 == 0 { oldest.1 } else { worst.1 })
    }

    /// Adds a load to the last ones; the threshold is their 2^-0.25 quantile.
    fn see(&self, noted: u64, in_flight: u32) {
        let before = self.seen[noted as usize % SEEN].swap(in_flight, Relaxed);
        let threshold = self.threshold.load(Relaxed);
        if noted >= SEEN as u64 && before.cmp(&threshold) == in_flight.cmp(&threshold) {
            // The new load and the one that it replaces are on the same side of the threshold.
            return;
        }
        let count = (noted + 1).min(SEEN as u64) as usize;
        let mut loads = [0; SEEN];
        for (load, seen) in loads.iter_mut().zip(&self.seen) {
            *load = seen.load(Relaxed);
        }
        let loads = &mut loads[..count];
        let (_, quantile, _) = loads.select_nth_unstable(count * 84 / 100);
        self.threshold.store(*quantile, Relaxed);
    }

    /// Updates how many picks may use one result: one, unless fewer results than picks arrive. This
    /// is the paper's budget, with removals only when a result arrives.
    fn update_uses(&self) {
        let picks = self.demand.picks();
        let fresh = picks.wrapping_sub(self.picked.swap(picks, Relaxed));
        let uses = (fresh * 3)
            .div_ceil(BUDGET_EVERY * 2)
            .clamp(1, USES_MAX.into());
        self.uses.store(uses as u32, Relaxed);
    }

    /// Returns the median latency of the pool in microseconds; 0 when it is empty.
    fn typical(&self, now: u64) -> u32 {
        let mut latencies = [0; RESULTS_MAX];
        let mut count = 0;
        for usable in self.fresh(now).iter().flatten() {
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
        self.noted.load(Relaxed)
    }

    /// Returns how many results may be used at `now`.
    #[must_use]
    pub fn len(&self, now: u64) -> usize {
        if now.saturating_sub(self.newest.load(Relaxed)) > AGE_MAX {
            return 0;
        }
        self.fresh(now).iter().flatten().count()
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
