//! Decides whether an update that removes nearly all endpoints is applied. The registry may have
//! lost its data, be partly restored or be misled, while the endpoints still serve.
//!
//! When more than a certain share of the callable endpoints disappears in one update, the leader
//! must confirm it, and a few of the missing endpoints are dialed. If none accepts a connection,
//! the update is applied. Otherwise the old snapshot is kept until the registry lists the endpoints
//! again, none of them accepts connections, or the maximum time is over. Removals that `lineage`
//! knows to be deregistrations are not checked.
//!
//! If the registry's index went backwards, the registry has lost data, and any missing endpoint
//! counts; so a registry that fills up again removes no endpoint in between. Endpoints that were
//! critical before, as after a drain, are never missed. An endpoint that is listed at another
//! address is missed at its old one, because the registry may be an older copy of itself,
//! regardless of its index; if the endpoint accepts connections at the new address, it has moved.
//! Pure: time and the results of dialing are arguments. Used by `service_loop`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::endpoint::Endpoint;
use crate::snapshot::{Member, Snapshot};

/// The first and the longest wait between two checks of a withheld update.
const RECHECK_FIRST: Duration = Duration::from_secs(1);
const RECHECK_MAX: Duration = Duration::from_secs(8);

/// Settings for withholding an update that removes nearly all endpoints of a service.
/// [`MassRemovalSettings::NONE`] applies every update.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct MassRemovalSettings {
    /// The share of callable endpoints that must disappear in one update, 0.7 by default. Rolling
    /// updates and the loss of one of three zones stay below it. The removal of all endpoints
    /// is always checked.
    pub share: f64,
    /// With fewer endpoints than this only the removal of all is checked: 3 by default.
    pub least: usize,
    /// The maximum time for which an update is withheld, 30 s by default. Instances are registered
    /// again within that time after the registry lost its data: the longest wait between two
    /// attempts is 15 s.
    pub hold: Duration,
    /// How many missing endpoints are dialed at each check, 3 by default. There are at most seven
    /// checks in 30 s.
    pub samples: usize,
    /// Timeout of one connection, 1 s by default.
    pub connect_timeout: Duration,
}

impl MassRemovalSettings {
    /// Sets [`share`](field@Self::share).
    #[must_use]
    pub fn share(mut self, share: f64) -> Self {
        self.share = share;
        self
    }

    /// Sets [`least`](field@Self::least).
    #[must_use]
    pub fn least(mut self, least: usize) -> Self {
        self.least = least;
        self
    }

    /// Sets [`hold`](field@Self::hold).
    #[must_use]
    pub fn hold(mut self, hold: Duration) -> Self {
        self.hold = hold;
        self
    }

    /// Sets [`samples`](field@Self::samples).
    #[must_use]
    pub fn samples(mut self, samples: usize) -> Self {
        self.samples = samples;
        self
    }

    /// Sets [`connect_timeout`](field@Self::connect_timeout).
    #[must_use]
    pub fn connect_timeout(mut self, connect_timeout: Duration) -> Self {
        self.connect_timeout = connect_timeout;
        self
    }

    /// Immediately applies every update that the leader confirms.
    pub const NONE: Self = Self {
        share: 1.0,
        least: usize::MAX,
        hold: Duration::ZERO,
        samples: 0,
        connect_timeout: Duration::ZERO,
    };
}

impl Default for MassRemovalSettings {
    fn default() -> Self {
        Self {
            share: 0.7,
            least: 3,
            hold: Duration::from_secs(30),
            samples: 3,
            connect_timeout: Duration::from_secs(1),
        }
    }
}

/// The results of dialing some of the missing endpoints.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DialCounts {
    /// Endpoints that accept connections at their old address and not where they are listed now.
    pub answered: usize,
    /// Endpoints that are gone or have moved.
    pub failed: usize,
}

/// Whether a checked update is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemovalDecision {
    /// Apply it.
    Believe,
    /// Keep the old snapshot, and check again after this time.
    Hold(Duration),
}

/// Checks updates for mass removals and remembers the withheld one.
#[derive(Debug)]
pub(crate) struct MassRemovalGuard {
    settings: MassRemovalSettings,
    /// Since when an update has been withheld, if one is.
    since: Option<Instant>,
    /// How often the withheld update was checked.
    checks: u32,
}

impl MassRemovalGuard {
    /// Builds the guard without a withheld update.
    #[must_use]
    pub(crate) fn new(settings: MassRemovalSettings) -> Self {
        Self {
            settings,
            since: None,
            checks: 0,
        }
    }

    /// Detects a suspicious mass removal, which may mean that the registry has lost data. `rows` is
    /// the full list of endpoints in a response with the index `index`, and `old` is the current
    /// snapshot.
    ///
    /// Returns the callable endpoints of `old` that `rows` omits or lists at another address, if
    /// they are too many; otherwise an empty list. New endpoints offset missing ones, because a
    /// fleet that was replaced is not lost.
    ///
    /// With the default settings and 10 callable endpoints, an update may lose 7. One that omits 8
    /// returns those 8, but one that omits 8 and adds 1 returns none. While an update is withheld,
    /// or if the index went backwards, a net loss of one endpoint is too many.
    #[must_use]
    pub(crate) fn missing(
        &self,
        old: &Snapshot,
        rows: &[Endpoint],
        index: u64,
    ) -> Vec<Arc<Member>> {
        let Some(allowed) = self.removals_allowed(old, index) else {
            return Vec::new();
        };
        // Fast path for most updates, which needs no allocation.
        if removes_fewer_than(allowed, old, rows) {
            return Vec::new();
        }

        let new_addresses: HashMap<(&str, &str), &str> = rows
            .iter()
            .map(|row| (row.identity(), row.authority()))
            .collect();
        let mut still_listed = 0;
        let mut missing = Vec::new();
        for member in old.members().iter() {
            let endpoint = member.endpoint();
            let new_address = new_addresses.get(&endpoint.identity());
            still_listed += usize::from(new_address.is_some());
            // A changed address counts as missing too: a registry that was restored from a backup
            // may list an outdated one.
            if is_callable(member) && new_address != Some(&endpoint.authority()) {
                missing.push(Arc::clone(member));
            }
        }

        let added = new_addresses.len() - still_listed;
        let net_loss = missing.len().saturating_sub(added);
        // For a small service, `allowed` covers all its endpoints. Losing all is still suspicious.
        let loses_all = net_loss == old.eligible_len() as usize;
        if loses_all || net_loss as f64 > allowed {
            missing
        } else {
            Vec::new()
        }
    }

    /// Returns how many callable endpoints an update may remove; none if it may remove all.
    fn removals_allowed(&self, old: &Snapshot, index: u64) -> Option<f64> {
        let callable = old.eligible_len() as usize;
        if self.settings.hold.is_zero() || callable == 0 {
            return None;
        }

        let may_have_lost_data = self.since.is_some() || index < old.index();
        let share = if may_have_lost_data {
            // After a loss of data a single missing endpoint is too many.
            0.0
        } else if callable < self.settings.least {
            1.0
        } else {
            self.settings.share
        };
        Some(share * callable as f64)
    }

    /// Decides about an update that the leader confirmed. If no endpoint was dialed, the leader's
    /// response alone decides.
    pub(crate) fn weigh(&mut self, dialed: DialCounts, now: Instant) -> RemovalDecision {
        let since = *self.since.get_or_insert(now);
        let withheld_for = now.saturating_duration_since(since);
        let time_left = self.settings.hold.saturating_sub(withheld_for);
        if dialed.answered == 0 || time_left.is_zero() {
            self.settle();
            return RemovalDecision::Believe;
        }

        // Each check queries the leader and dials endpoints, so the pauses double.
        let pause = RECHECK_FIRST
            .saturating_mul(1 << self.checks.min(8))
            .min(RECHECK_MAX);
        self.checks = self.checks.saturating_add(1);
        RemovalDecision::Hold(pause.min(time_left))
    }

    /// Records that no update is withheld.
    pub(crate) fn settle(&mut self) {
        self.since = None;
        self.checks = 0;
    }

    /// Returns since when an update has been withheld, if one is.
    #[must_use]
    pub(crate) fn since(&self) -> Option<Instant> {
        self.since
    }
}

/// Returns true as soon as `rows` has listed so many of the old endpoints at their old addresses
/// that fewer than `limit` can be missing.
fn removes_fewer_than(limit: f64, old: &Snapshot, rows: &[Endpoint]) -> bool {
    let mut unseen = old.members().len();
    for row in rows {
        if let Some(member) = old.find(row.id(), row.node())
            && member.endpoint().authority() == row.authority()
        {
            unseen = unseen.saturating_sub(1);
        }
        if (unseen as f64) < limit {
            return true;
        }
    }
    false
}

fn is_callable(member: &Member) -> bool {
    member.endpoint().weight_effective() > 0
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::endpoint::Health;

    fn rows(ids: impl IntoIterator<Item = usize>) -> Vec<Endpoint> {
        ids.into_iter()
            .map(|id| Endpoint::new(&format!("web-{id}"), "10.0.0.1", 80))
            .collect()
    }

    fn missing(old: Vec<Endpoint>, new: &[Endpoint]) -> usize {
        let old = Snapshot::empty("web").next(old, 1);
        MassRemovalGuard::new(MassRemovalSettings::default())
            .missing(&old, new, 2)
            .len()
    }

    #[test]
    fn the_removal_of_most_endpoints_is_suspicious() {
        assert_eq!(missing(rows(0..1), &[]), 1, "all of one");
        assert_eq!(
            missing(rows(0..2), &rows(0..1)),
            0,
            "one of two is not suspicious"
        );
        assert_eq!(missing(rows(0..10), &rows(0..3)), 0, "70 %");
        assert_eq!(missing(rows(0..10), &rows(0..2)), 8, "more than 70 %");
        assert_eq!(missing(rows(0..10), &rows(20..30)), 0, "replaced");
        assert_eq!(
            missing(rows(0..10), &rows(20..21)),
            10,
            "one new endpoint does not replace ten"
        );
        assert_eq!(missing(Vec::new(), &[]), 0, "there was no endpoint");
    }

    #[test]
    fn a_moved_endpoint_is_missed_at_its_old_address() {
        let moved = |ids| {
            let mut moved: Vec<Endpoint> = rows(ids);
            for row in &mut moved {
                *row = Endpoint::new(row.id(), "10.0.0.1", 81);
            }
            moved
        };
        let old = Snapshot::empty("web").next(rows(0..5), 9);
        let missing = |rows: &[Endpoint], index| {
            MassRemovalGuard::new(MassRemovalSettings::default())
                .missing(&old, rows, index)
                .len()
        };
        assert_eq!(
            (missing(&moved(0..5), 10), missing(&moved(0..5), 8)),
            (5, 5)
        );
        let one = [moved(0..1), rows(1..5)].concat();
        assert_eq!(
            (missing(&one, 10), missing(&one, 8)),
            (0, 1),
            "one of five is a restart"
        );
        assert_eq!(
            missing(&[moved(0..4), rows(4..5)].concat(), 10),
            4,
            "more than 70 %"
        );
        assert_eq!(
            missing(&[moved(0..4), rows(4..6)].concat(), 10),
            0,
            "a new endpoint counts against the missing ones"
        );
    }

    #[test]
    fn endpoints_that_were_critical_are_not_missed() {
        let drained = |id| rows(id..id + 1).remove(0).with_health(Health::Critical);
        assert_eq!(missing(vec![drained(0), drained(1)], &[]), 0);
        let mut mixed = rows(0..3);
        mixed.extend([drained(3), drained(4), drained(5)]);
        assert_eq!(
            missing(mixed.clone(), &mixed[3..]),
            3,
            "the remaining endpoints cannot be called"
        );
        assert_eq!(missing(mixed.clone(), &mixed[..3]), 0);
    }

    #[test]
    fn a_registry_that_fills_up_again_removes_no_endpoint() {
        let old = Snapshot::empty("web").next(rows(0..10), 70);
        let mut guard = MassRemovalGuard::new(MassRemovalSettings::default());
        assert_eq!(guard.missing(&old, &rows(0..8), 71).len(), 0);
        assert_eq!(
            guard.missing(&old, &rows(0..8), 3).len(),
            2,
            "its index went backwards"
        );
        assert_eq!(guard.missing(&old, &rows(0..10), 3).len(), 0);
        guard.weigh(
            DialCounts {
                answered: 1,
                failed: 0,
            },
            Instant::now(),
        );
        assert_eq!(
            guard.missing(&old, &rows(0..8), 71).len(),
            2,
            "an update is withheld already"
        );
        guard.settle();
        assert_eq!(guard.missing(&old, &rows(0..8), 71).len(), 0);
    }

    #[test]
    fn an_update_is_applied_after_the_maximum_time() {
        let mut guard = MassRemovalGuard::new(MassRemovalSettings::default());
        let start = Instant::now();
        let mut now = start;
        let mut checks = 1;
        while let RemovalDecision::Hold(after) = guard.weigh(
            DialCounts {
                answered: 1,
                failed: 2,
            },
            now,
        ) {
            assert!(!after.is_zero() && guard.since() == Some(start));
            now += after;
            checks += 1;
        }
        assert_eq!((now - start, checks), (Duration::from_secs(30), 7));
        assert_eq!(guard.since(), None);
    }

    #[test]
    fn an_update_is_applied_at_once_if_no_endpoint_answers() {
        let mut guard = MassRemovalGuard::new(MassRemovalSettings::default());
        let now = Instant::now();
        assert_eq!(
            guard.weigh(
                DialCounts {
                    answered: 0,
                    failed: 3
                },
                now
            ),
            RemovalDecision::Believe
        );
        assert_eq!(
            guard.weigh(
                DialCounts {
                    answered: 3,
                    failed: 0
                },
                now
            ),
            RemovalDecision::Hold(RECHECK_FIRST)
        );
        assert_eq!(
            guard.weigh(DialCounts::default(), now),
            RemovalDecision::Believe
        );
        let old = Snapshot::empty("web").next(rows(0..9), 1);
        assert!(
            MassRemovalGuard::new(MassRemovalSettings::NONE)
                .missing(&old, &[], 1)
                .is_empty()
        );
    }

    proptest! {
        /// The upper bound never hides what the full comparison finds.
        #[test]
        fn missing_is_what_the_definition_says(
            old in proptest::collection::btree_map(0usize..12, any::<bool>(), 0..12),
            new in proptest::collection::btree_map(0usize..24, any::<bool>(), 0..12),
        ) {
            let health = |well| if well { Health::Passing } else { Health::Critical };
            let before = old.iter().map(|(id, well)| rows([*id]).remove(0).with_health(health(*well))).collect();
            let after: Vec<Endpoint> =
                new.iter().map(|(id, moved)| Endpoint::new(&format!("web-{id}"), "10.0.0.1", 80 + u16::from(*moved))).collect();
            let callable = old.values().filter(|well| **well).count();
            let gone = old.iter().filter(|(id, well)| **well && new.get(id) != Some(&false)).count();
            let lost = gone.saturating_sub(new.keys().filter(|id| !old.contains_key(id)).count());
            let suspicious = callable > 0
                && (lost == callable || callable >= 3 && lost as f64 > 0.7 * callable as f64);
            prop_assert_eq!(missing(before, &after), if suspicious { gone } else { 0 });
        }
    }
}
