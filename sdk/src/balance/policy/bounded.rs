//! Consistent hashing with bounded loads (Mirrokni, Thorup, Zadimoghaddam 2018), over any hash
//! policy.
//!
//! An endpoint may have `factor` times its fair share of all calls in flight. A key whose own
//! endpoint has that many goes to another one, found by mixing the hash again, and so on: each key
//! has its own order of endpoints, so the keys of a full endpoint spread over all and not onto one
//! neighbour (Chen, Coleman, Shrivastava 2021). After [`TRIES_MAX`] tries the least loaded endpoint
//! seen is picked.
//!
//! An endpoint's load is this process's calls in flight, or the server's last report if that is
//! higher and recent. With reports the bound applies to all clients together, without them to each
//! client alone.
//!
//! The report of one server is soon out of date, and clients that follow old reports herd; the
//! total of all changes slowly. So the pick is a guess, and [`Picker::bound`] tells the call the
//! bound, which it passes on for the server to decide by its exact count (`crate::load::admits`).
//!
//! The totals are running sums, so that no pick visits all endpoints. A pick corrects them by what
//! changed at the endpoints it tries, and at one more that it visits in turn.

use std::sync::atomic::{AtomicI64, AtomicU32, Ordering::Relaxed};

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;
use super::load_totals::{FairShares, LoadTotals, REPORTED, SHARE_BITS};
use crate::endpoint::EndpointLoad;

/// The maximum number of endpoints tried for one key. At a factor of 125 % at least one in five has
/// room, so 0.08 % of the searches find none; only very hot keys need that many tries.
const TRIES_MAX: u64 = 32;
/// The maximum age of a report that counts as its server's load.
const REPORT_AGE_MAX_MS: u32 = 500;
/// The maximum age of a report that counts in the total, where errors cancel out.
const TOTAL_AGE_MAX_MS: u32 = 10_000;
/// Larger ages belong to reports newer than the coarse clock, whose ages wrapped.
const REPORT_AGE_WRAPPED_MS: u32 = 1 << 23;

/// Bounds the load that a hash policy puts on one endpoint.
pub(super) struct Bounded {
    picker: Box<dyn Picker>,
    /// The load last counted at each position, marked with `REPORTED` where the server reported
    /// it.
    counted: Box<[AtomicU32]>,
    /// The sums over `counted`, see [`LoadTotals`].
    reported: AtomicI64,
    unreported: AtomicI64,
    reported_share: AtomicI64,
    all_shares: i64,
    shares: FairShares,
}

/// What this process knows of the calls in flight at one endpoint.
#[derive(Clone, Copy)]
struct LoadEstimate {
    /// The calls that are compared with the bound.
    in_flight: u32,
    /// The calls that count in the totals, marked with `REPORTED` where the server reported them.
    counted: u32,
}

impl Bounded {
    /// Builds the picker over the picker of a hash policy. `factor` is in percent of the fair
    /// share, at least 100.
    pub(super) fn new(set: &EndpointSet, picker: Box<dyn Picker>, factor: u32) -> Self {
        let shares = FairShares::new(set, factor);
        let now_ms = set.snapshot().ejections().clock().coarse();

        // Only this first count visits all endpoints. From here on, picks correct the totals.
        let positions = set.weights().len();
        let mut totals = LoadTotals::default();
        let mut counted = Vec::with_capacity(positions);
        for position in 0..positions {
            let count = match set.load(position) {
                Some(load) if set.weight_at(position) > 0 => estimate(load, now_ms).counted,
                _ => 0,
            };
            totals += LoadTotals::of(count, shares.of(position));
            counted.push(AtomicU32::new(count));
        }

        Self {
            picker,
            counted: counted.into(),
            reported: AtomicI64::new(totals.reported),
            unreported: AtomicI64::new(totals.unreported),
            reported_share: AtomicI64::new(totals.reported_share),
            all_shares: shares.sum(set),
            shares,
        }
    }

    #[inline]
    fn totals(&self) -> LoadTotals {
        LoadTotals {
            reported: self.reported.load(Relaxed),
            unreported: self.unreported.load(Relaxed),
            reported_share: self.reported_share.load(Relaxed),
        }
    }

    /// Updates only the sums that changed. Usually that is one, and an atomic addition costs as
    /// much as the rest of a pick.
    #[inline]
    fn correct(&self, correction: LoadTotals) {
        let sums = [
            (&self.reported, correction.reported),
            (&self.unreported, correction.unreported),
            (&self.reported_share, correction.reported_share),
        ];
        for (sum, change) in sums {
            if change != 0 {
                sum.fetch_add(change, Relaxed);
            }
        }
    }

    /// Counts the load of an endpoint again. Returns its calls in flight and, if its count has
    /// changed, a correction that the caller must pass to [`Self::correct`].
    #[inline]
    fn recount(
        &self,
        set: &EndpointSet,
        position: usize,
        now_ms: u64,
    ) -> (u64, Option<LoadTotals>) {
        let (Some(load), Some(counted)) = (set.load(position), self.counted.get(position)) else {
            return (0, None);
        };
        let estimate = estimate(load, now_ms);
        let in_flight = u64::from(estimate.in_flight);

        // Read first, because the count of a quiet endpoint rarely changes.
        if counted.load(Relaxed) == estimate.counted {
            return (in_flight, None);
        }

        // Whatever other threads do in between, the differences add up to what is stored.
        let share = self.shares.of(position);
        let before = counted.swap(estimate.counted, Relaxed);
        let correction = LoadTotals::of(estimate.counted, share) - LoadTotals::of(before, share);
        (in_flight, Some(correction))
    }

    /// Returns how many calls the endpoint may have in flight, this one included: its share of the
    /// `total` and this call, rounded up.
    #[inline]
    fn capacity(&self, position: usize, total: u64) -> u64 {
        const ROUND_UP: u128 = (1 << SHARE_BITS) - 1;
        let share = u128::from(self.shares.of(position));
        ((u128::from(total + 1) * share + ROUND_UP) >> SHARE_BITS) as u64
    }
}

/// Combines the calls of this process with the server's last report, as far as that is recent.
#[inline]
fn estimate(load: &EndpointLoad, now_ms: u64) -> LoadEstimate {
    let local = (load.in_flight() as u32) & !REPORTED;
    let Some(report) = load.report(now_ms) else {
        return LoadEstimate {
            in_flight: local,
            counted: local,
        };
    };

    let of_all_clients = local.max(report.load.in_flight);
    let is_ahead_of_clock = report.age >= REPORT_AGE_WRAPPED_MS;
    let in_flight = if report.age <= REPORT_AGE_MAX_MS || is_ahead_of_clock {
        of_all_clients
    } else {
        local
    };
    let counted = if report.age <= TOTAL_AGE_MAX_MS || is_ahead_of_clock {
        of_all_clients | REPORTED
    } else {
        local
    };
    LoadEstimate { in_flight, counted }
}

/// Returns the hash for the `nth` try of a key. The first try goes to the key's own endpoint.
#[inline]
fn rehash(key: u64, nth: u64) -> u64 {
    if nth == 0 {
        return key;
    }
    hash::mix(key.wrapping_add(nth.wrapping_mul(hash::GOLDEN)))
}

impl Picker for Bounded {
    /// Picks by consistent hashing with bounded loads: rehashes the key until it leads to an
    /// endpoint below its capacity. If no try finds one, returns the least loaded endpoint that was
    /// tried.
    ///
    /// The capacity is a share of all calls in flight, this one included. With four equal
    /// endpoints, a factor of 125 % and 15 other calls, it is 16 / 4 × 1.25 = 5.
    ///
    /// The total of calls in flight is a running sum that all picks share, so that none has to
    /// visit all endpoints. A pick recounts the endpoints that it visits. It applies each
    /// difference to its own copy of the sum, and at the end adds them all to the shared one.
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        // The pick's sequence number, spread over the range of a `u64`. It stands in for a missing
        // key, and selects an endpoint to recount.
        let golden_turn = context.turn().wrapping_mul(hash::GOLDEN);
        let key = request.hashed().unwrap_or_else(|| hash::mix(golden_turn));
        let now_ms = set.snapshot().ejections().clock().coarse();

        // Recount one endpoint in rotation, so that the sum also follows endpoints to which no key
        // leads. Multiples of the golden ratio visit every endpoint within three rounds, whatever
        // their number (Steinhaus).
        let in_turn = set.at(hash::below((golden_turn >> 32) as u32, set.len()));
        let (_, mut pending_correction) = self.recount(set, in_turn, now_ms);
        let mut own_totals = self.totals();
        own_totals += pending_correction.unwrap_or_default();
        let mut total_in_flight = own_totals.in_flight(self.all_shares);

        let mut with_room = None;
        let mut least_loaded: Option<(u64, usize)> = None;
        for nth in 0..TRIES_MAX {
            let request = request.with_hash(rehash(key, nth));
            let Some(position) = self.picker.pick(set, &request, context) else {
                break;
            };

            let (in_flight, correction) = self.recount(set, position, now_ms);
            if let Some(correction) = correction {
                *pending_correction.get_or_insert_default() += correction;
                own_totals += correction;
                total_in_flight = own_totals.in_flight(self.all_shares);
            }

            if in_flight < self.capacity(position, total_in_flight) {
                with_room = Some(position);
                break;
            }
            if least_loaded.is_none_or(|(least, _)| in_flight < least) {
                least_loaded = Some((in_flight, position));
            }
        }

        // Atomic additions are costly, so the shared totals get all corrections at once.
        if let Some(correction) = pending_correction {
            self.correct(correction);
        }
        with_room.or(least_loaded.map(|(_, position)| position))
    }

    fn bound(&self, position: usize) -> Option<u32> {
        let is_in_set = self.shares.of(position) > 0;
        if !is_in_set {
            return None;
        }
        let total = self.totals().of_all_clients(self.all_shares)?;
        Some(u32::try_from(self.capacity(position, total)).unwrap_or(u32::MAX))
    }
}

#[cfg(test)]
#[path = "bounded_tests.rs"]
mod tests;
