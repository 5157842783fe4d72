//! How many requests all servers have in flight, and which share of them one server may have: the
//! arithmetic of `bounded`.

use std::ops::{AddAssign, Sub};

use super::super::endpoint_set::EndpointSet;

/// Marks a load that the server reported itself.
pub(super) const REPORTED: u32 = 1 << 31;
/// The number of fractional bits of a share.
pub(super) const SHARE_BITS: u32 = 32;

/// The requests in flight at all servers, or a difference of two such totals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LoadTotals {
    /// The requests that servers reported.
    pub(super) reported: i64,
    /// The requests of this process at servers that report nothing.
    pub(super) unreported: i64,
    /// The shares of the servers that report.
    pub(super) reported_share: i64,
}

impl AddAssign for LoadTotals {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.reported += other.reported;
        self.unreported += other.unreported;
        self.reported_share += other.reported_share;
    }
}

impl Sub for LoadTotals {
    type Output = Self;

    #[inline]
    fn sub(self, other: Self) -> Self {
        Self {
            reported: self.reported - other.reported,
            unreported: self.unreported - other.unreported,
            reported_share: self.reported_share - other.reported_share,
        }
    }
}

impl LoadTotals {
    /// Returns the contribution of a server with this share, and with this load, which may be
    /// marked with [`REPORTED`].
    pub(super) fn of(load: u32, share: u64) -> Self {
        let requests = i64::from(load & !REPORTED);
        if load & REPORTED == 0 {
            return Self {
                unreported: requests,
                ..Self::default()
            };
        }
        Self {
            reported: requests,
            reported_share: share as i64,
            unreported: 0,
        }
    }

    /// Returns the requests of all clients in flight, estimated from the reports. `None` unless
    /// the servers that report have at least half of the weight.
    #[inline]
    pub(super) fn of_all_clients(&self, all_shares: i64) -> Option<u64> {
        if self.reported_share == 0 {
            return None;
        }

        // A sum may be negative for a moment, when the corrections of two threads cross.
        let reported = u64::try_from(self.reported).unwrap_or(0);
        if self.reported_share == all_shares {
            return Some(reported);
        }

        let reported_share = u128::try_from(self.reported_share).ok()?;
        let all_shares = u128::try_from(all_shares).ok()?;
        if reported_share * 2 < all_shares {
            return None;
        }
        // The other servers are taken to be as busy as those that report.
        u64::try_from(u128::from(reported) * all_shares / reported_share).ok()
    }

    /// Returns the requests in flight as far as this process knows.
    #[inline]
    pub(super) fn in_flight(&self, all_shares: i64) -> u64 {
        self.of_all_clients(all_shares)
            .unwrap_or_else(|| u64::try_from(self.reported + self.unreported).unwrap_or(0))
    }
}

/// The bound of each server as a share of the total, factor included.
#[derive(Debug)]
pub(super) enum FairShares {
    Equal(u64),
    /// The shares by position; 0 outside of the set.
    ByWeight(Box<[u64]>),
}

impl FairShares {
    /// Divides the total among a set. `factor` is in percent of the fair share, at least 100.
    pub(super) fn new(set: &EndpointSet, factor: u32) -> Self {
        let total = set.total_weight();
        if set.is_equal() && set.is_whole() {
            let weight = if set.is_empty() { 1 } else { set.weight(0) };
            return Self::Equal(Self::share(weight, total, factor));
        }

        let weights = set.weights().iter();
        let shares = weights.map(|weight| Self::share(*weight, total, factor));
        Self::ByWeight(shares.collect())
    }

    /// Returns `percent` of `weight / total_weight`, with [`SHARE_BITS`] fractional bits.
    fn share(weight: u32, total_weight: u64, percent: u32) -> u64 {
        let numerator = (u128::from(weight) * u128::from(percent.max(100))) << SHARE_BITS;
        let denominator = u128::from(total_weight.max(1)) * 100;
        u64::try_from(numerator / denominator).unwrap_or(u64::MAX)
    }

    /// Returns the sum over a set.
    pub(super) fn sum(&self, set: &EndpointSet) -> i64 {
        match self {
            Self::Equal(share) => *share as i64 * i64::from(set.len()),
            Self::ByWeight(shares) => shares.iter().sum::<u64>() as i64,
        }
    }

    #[inline]
    pub(super) fn of(&self, position: usize) -> u64 {
        match self {
            Self::Equal(share) => *share,
            Self::ByWeight(shares) => shares.get(position).copied().unwrap_or(0),
        }
    }
}
