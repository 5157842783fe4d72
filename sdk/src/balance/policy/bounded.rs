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
//! client alone. The report of one server is soon out of date, and clients that follow old reports
//! herd; the total of all changes slowly. So the pick is a guess, and [`Picker::bound`] tells the
//! call the bound, which it passes on for the server to decide by its exact count
//! (`crate::load::admits`). The totals are running sums: a pick corrects them by what changed at
//! the endpoints it looks at, and at one more that it visits in turn, so no pick visits all.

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
/// The maximum age of a report that counts as its server's load, in milliseconds.
const REPORT_AGE_MAX: u32 = 500;
/// The maximum age of a report that counts in the total, where errors cancel out, in milliseconds.
const TOTAL_AGE_MAX: u32 = 10_000;
/// Larger ages belong to reports newer than the coarse clock, whose ages wrapped.
const REPORT_AGE_WRAPPED: u32 = 1 << 23;

/// Bounds the load that a hash policy puts on one endpoint.
pub(super) struct Bounded {
    picker: Box<dyn Picker>,
    /// The load last counted at each position, marked with `REPORTED` where the server reported
    /// it.
    counted: Box<[AtomicU32]>,
    /// The sums over `counted`, see [`LoadTotals`].
    reported: AtomicI64,
    own: AtomicI64,
    reported_share: AtomicI64,
    all_shares: i64,
    shares: FairShares,
}

impl Bounded {
    /// Builds the picker over the picker of a hash policy. `factor` is in percent of the fair
    /// share, at least 100.
    pub(super) fn new(set: &EndpointSet, picker: Box<dyn Picker>, factor: u32) -> Self {
        let shares = FairShares::new(set, factor);
        let now = set.snapshot().ejections().clock().coarse();
        let mut totals = LoadTotals::default();
        let count = |position| {
            let endpoint = set.load(position).filter(|_| set.weight_at(position) > 0);
            let counted = endpoint.map_or(0, |endpoint| load(endpoint, now).1);
            totals += LoadTotals::of(counted, shares.of(position));
            AtomicU32::new(counted)
        };
        let counted = (0..set.weights().len()).map(count).collect();
        Self {
            picker,
            counted,
            reported: AtomicI64::new(totals.reported),
            own: AtomicI64::new(totals.own),
            reported_share: AtomicI64::new(totals.reported_share),
            all_shares: shares.sum(set),
            shares,
        }
    }

    #[inline]
    fn totals(&self) -> LoadTotals {
        LoadTotals {
            reported: self.reported.load(Relaxed),
            own: self.own.load(Relaxed),
            reported_share: self.reported_share.load(Relaxed),
        }
    }

    /// Updates only the sums that changed. Usually that is one, and an atomic addition costs as
    /// much as the rest of a pick.
    #[inline]
    fn correct(&self, by: LoadTotals) {
        let sums = [
            (&self.reported, by.reported),
            (&self.own, by.own),
            (&self.reported_share, by.reported_share),
        ];
        for (sum, by) in sums {
            if by != 0 {
                sum.fetch_add(by, Relaxed);
            }
        }
    }

    /// Returns the load of an endpoint, and by how much it corrects the totals, if it does.
    #[inline]
    fn look(&self, set: &EndpointSet, position: usize, now: u64) -> (u64, Option<LoadTotals>) {
        let (Some(endpoint), Some(counted)) = (set.load(position), self.counted.get(position))
        else {
            return (0, None);
        };
        let (load, count) = load(endpoint, now);
        // Read first, because the count of a quiet endpoint rarely changes.
        if counted.load(Relaxed) == count {
            return (u64::from(load), None);
        }
        // Whatever other threads do in between, the differences add up to what is stored.
        let share = self.shares.of(position);
        let before = LoadTotals::of(counted.swap(count, Relaxed), share);
        let mut by = LoadTotals::of(count, share);
        by += LoadTotals {
            reported: -before.reported,
            own: -before.own,
            reported_share: -before.reported_share,
        };
        (u64::from(load), Some(by))
    }

    /// Returns how many calls the endpoint may have in flight, this one included.
    #[inline]
    fn most(&self, position: usize, total: u64) -> u64 {
        let share = u128::from(self.shares.of(position));
        let bound = u128::from(total + 1) * share + u128::from((1u64 << SHARE_BITS) - 1);
        (bound >> SHARE_BITS) as u64
    }
}

/// Returns the calls in flight at an endpoint as far as this process knows, and its contribution to
/// the total.
#[inline]
fn load(endpoint: &EndpointLoad, now: u64) -> (u32, u32) {
    let own = (endpoint.in_flight() as u32) & !REPORTED;
    let Some(report) = endpoint.report(now) else {
        return (own, own);
    };
    let both = own.max(report.load.in_flight);
    let counts = |age: u32| report.age <= age || report.age >= REPORT_AGE_WRAPPED;
    (
        if counts(REPORT_AGE_MAX) { both } else { own },
        if counts(TOTAL_AGE_MAX) {
            both | REPORTED
        } else {
            own
        },
    )
}

impl Picker for Bounded {
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        // Multiples of the golden ratio visit every endpoint within three rounds, whatever their
        // number (Steinhaus).
        let place = context.turn().wrapping_mul(hash::GOLDEN);
        let hash = request.hashed().unwrap_or_else(|| hash::mix(place));
        let now = set.snapshot().ejections().clock().coarse();
        let visited = set.at(hash::below((place >> 32) as u32, set.len()));
        let mut correction = self.look(set, visited, now).1;
        let mut totals = self.totals();
        totals += correction.unwrap_or_default();
        let mut known = totals.known(self.all_shares);
        let mut picked = None;
        let mut least: Option<(u64, usize)> = None;
        for number in 0..TRIES_MAX {
            let next = if number == 0 {
                hash
            } else {
                hash::mix(hash.wrapping_add(number.wrapping_mul(hash::GOLDEN)))
            };
            let Some(position) = self.picker.pick(set, &request.with_hash(next), context) else {
                break;
            };
            let (load, by) = self.look(set, position, now);
            if let Some(by) = by {
                *correction.get_or_insert_default() += by;
                totals += by;
                known = totals.known(self.all_shares);
            }
            if load < self.most(position, known) {
                picked = Some(position);
                break;
            }
            if least.is_none_or(|(other, _)| load < other) {
                least = Some((load, position));
            }
        }
        if let Some(correction) = correction {
            self.correct(correction);
        }
        picked.or(least.map(|(_, position)| position))
    }

    fn bound(&self, position: usize) -> Option<u32> {
        let share = self.shares.of(position);
        let total = self
            .totals()
            .of_all_clients(self.all_shares)
            .filter(|_| share > 0)?;
        Some(u32::try_from(self.most(position, total)).unwrap_or(u32::MAX))
    }
}

#[cfg(test)]
#[path = "bounded_tests.rs"]
mod tests;
