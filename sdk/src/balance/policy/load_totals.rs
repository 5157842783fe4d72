//! How many requests all servers have in flight, and which share of them one server may have: the
//! arithmetic of `bounded`.

use std::ops::AddAssign;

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
    pub(super) own: i64,
    /// The shares of the servers that report.
    pub(super) reported_share: i64,
}

impl AddAssign for LoadTotals {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.reported += other.reported;
        self.own += other.own;
        self.reported_share += other.reported_share;
    }
}

impl LoadTotals {
    /// Returns the contribution of a server with this load and share.
    pub(super) fn of(load: u32, share: u64) -> Self {
        let requests = i64::from(load & !REPORTED);
        match load & REPORTED {
            0 => Self {
                own: requests,
                ..Self::default()
            },
            _ => Self {
                reported: requests,
                reported_share: share as i64,
                own: 0,
            },
        }
    }

    /// Returns the requests of all clients in flight, estimated from the reports of at least half
    /// of the servers.
    #[inline]
    pub(super) fn of_all_clients(&self, all_shares: i64) -> Option<u64> {
        if self.reported_share == 0 {
            return None;
        }
        let reported = u64::try_from(self.reported).unwrap_or(0);
        if self.reported_share == all_shares {
            return Some(reported);
        }
        let share = u128::try_from(self.reported_share).ok()?;
        let all = u128::try_from(all_shares)
            .ok()
            .filter(|all| share * 2 >= *all)?;
        u64::try_from(u128::from(reported) * all / share).ok()
    }

    /// Returns the requests in flight as far as this process knows.
    #[inline]
    pub(super) fn known(&self, all_shares: i64) -> u64 {
        self.of_all_clients(all_shares)
            .unwrap_or_else(|| u64::try_from(self.reported + self.own).unwrap_or(0))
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
        let total: u64 = set.weights().iter().map(|weight| u64::from(*weight)).sum();
        let share = |weight: u32| {
            let share = (u128::from(weight) * u128::from(factor.max(100))) << SHARE_BITS;
            u64::try_from(share / (u128::from(total.max(1)) * 100)).unwrap_or(u64::MAX)
        };
        if set.is_equal() && set.is_whole() {
            return Self::Equal(share(if set.is_empty() { 1 } else { set.weight(0) }));
        }
        Self::ByWeight(set.weights().iter().map(|weight| share(*weight)).collect())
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
