//! Which TTL checks depend on which presence, and what the loss of one means. Pure: time is an argument.
//!
//! A presence is an open request of a process, at any node. Each heartbeat names the one that its check depends on from then
//! on, or none. The leader keeps this in memory, and a new leader learns it from the next heartbeats.
//! `control/docs/presence.md` has the cases.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use callboard_cluster::PresenceId;
use callboard_proto::text::Text;

use super::key::Key;

/// How long a process that lost its presence has for a heartbeat.
const GRACE: Duration = Duration::from_millis(400);
/// A leader that checks this long after the deadline was stalled, and heartbeats may still wait in its sockets.
const STALL: Duration = Duration::from_millis(250);
/// When this many hosts lose a presence together, something between them and the registry has failed.
const MANY_HOSTS: usize = 3;

/// The presences that checks depend on.
#[derive(Default)]
pub(super) struct Presences {
    by_check: HashMap<Key, PresenceId>,
    checks: HashMap<PresenceId, HashSet<Key>>,
    /// When the grace period of each lost presence ends.
    lost: HashMap<PresenceId, Instant>,
}

/// The result of expired grace periods.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// The processes of these checks have ended.
    Ended(HashSet<Key>),
    /// This many hosts are affected at once; the TTLs decide.
    Widespread(usize),
}

impl Presences {
    /// Sets the presence that a check depends on.
    pub(super) fn bind(&mut self, key: &Key, presence: Option<PresenceId>) {
        if self.by_check.get(key).copied() == presence {
            return;
        }
        if let Some(before) = self.by_check.remove(key)
            && let Some(checks) = self.checks.get_mut(&before)
        {
            checks.remove(key);
            if checks.is_empty() {
                self.remove(before);
            }
        }
        if let Some(presence) = presence {
            self.by_check.insert(key.clone(), presence);
            self.checks.entry(presence).or_default().insert(key.clone());
        }
    }

    /// Starts the grace period of a presence, if a check depends on it.
    pub(super) fn lose(&mut self, presence: PresenceId, now: Instant) {
        if self.checks.contains_key(&presence) {
            self.lost.entry(presence).or_insert(now + GRACE);
        }
    }

    /// The number of presences.
    pub(super) fn len(&self) -> usize {
        self.checks.len()
    }

    /// When the next grace period ends.
    pub(super) fn next(&self) -> Option<Instant> {
        self.lost.values().min().copied()
    }

    /// Ends the grace periods that are over. `host_of` returns the address of a check's process.
    pub(super) fn due(&mut self, now: Instant, host_of: impl Fn(&Key) -> Option<Text>) -> Loss {
        self.lost.values_mut().filter(|end| **end + STALL < now).for_each(|end| *end = now + GRACE);
        let due: Vec<PresenceId> = self.lost.iter().filter(|(_, end)| **end <= now).map(|(id, _)| *id).collect();
        if due.is_empty() {
            return Loss::Ended(HashSet::new());
        }
        // A process is on one host, whatever addresses it registers.
        let host = |presence| self.checks.get(presence)?.iter().filter_map(&host_of).min();
        let hosts = self.lost.keys().filter_map(host).collect::<HashSet<_>>().len();
        if hosts >= MANY_HOSTS {
            for presence in std::mem::take(&mut self.lost).into_keys() {
                self.remove(presence);
            }
            return Loss::Widespread(hosts);
        }
        Loss::Ended(due.into_iter().flat_map(|presence| self.remove(presence)).collect())
    }

    /// Forgets a presence, and returns its checks.
    fn remove(&mut self, presence: PresenceId) -> HashSet<Key> {
        self.lost.remove(&presence);
        let checks = self.checks.remove(&presence).unwrap_or_default();
        for key in &checks {
            self.by_check.remove(key);
        }
        checks
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::{CheckId, NodeName};

    use super::*;

    fn key(host: u64, check: u64) -> Key {
        (NodeName::parse(&format!("h{host}")).unwrap(), CheckId::parse(&format!("c{check}")).unwrap())
    }

    /// Checks with their presences, all lost at the returned time.
    fn lost(checks: &[(Key, u64)]) -> (Presences, Instant) {
        let (mut presences, now) = (Presences::default(), Instant::now());
        for (key, presence) in checks {
            presences.bind(key, Some(PresenceId(*presence)));
            presences.lose(PresenceId(*presence), now);
        }
        (presences, now)
    }

    fn due(presences: &mut Presences, now: Instant) -> Loss {
        presences.due(now, |key| Some(key.0.as_str().into()))
    }

    #[test]
    fn all_checks_of_a_process_end_after_the_grace_period_and_nothing_stays() {
        let keys = [key(1, 1), key(2, 1), key(3, 1)];
        let (mut presences, now) = lost(&keys.clone().map(|key| (key, 7)));
        // Sent before the end of the process, and delivered after it.
        presences.bind(&keys[0], Some(PresenceId(7)));
        assert_eq!(due(&mut presences, now + GRACE / 2), Loss::Ended([].into()));
        assert_eq!(due(&mut presences, now + GRACE), Loss::Ended(keys.into()));
        assert!(presences.by_check.is_empty() && presences.checks.is_empty() && presences.next().is_none());
    }

    #[test]
    fn a_heartbeat_with_another_presence_or_none_keeps_the_check() {
        for next in [None, Some(PresenceId(8))] {
            let (mut presences, now) = lost(&[(key(1, 1), 7)]);
            presences.bind(&key(1, 1), next);
            assert_eq!(presences.next(), None);
            presences.lose(PresenceId(7), now);
            assert_eq!(presences.next(), None, "a late report changes nothing");
        }
    }

    #[test]
    fn many_hosts_are_left_to_their_ttls_but_many_processes_of_one_are_not() {
        let (mut presences, now) = lost(&[1, 2, 3].map(|host| (key(host, 1), host)));
        assert_eq!(due(&mut presences, now + GRACE), Loss::Widespread(3));
        assert_eq!(presences.next(), None);
        let checks = [1, 2, 3].map(|process| (key(1, process), process));
        let (mut presences, now) = lost(&checks);
        assert_eq!(due(&mut presences, now + GRACE), Loss::Ended(checks.map(|(key, _)| key).into()));
    }

    #[test]
    fn a_stalled_leader_grants_the_grace_period_again() {
        let (mut presences, now) = lost(&[(key(1, 1), 7)]);
        let late = now + Duration::from_secs(2);
        assert_eq!(due(&mut presences, late), Loss::Ended([].into()));
        assert_eq!(due(&mut presences, late + GRACE), Loss::Ended([key(1, 1)].into()));
    }
}
