//! What depends on which presence, and what the loss of one means. Pure: time is an argument.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use callboard_cluster::PresenceId;
use callboard_proto::text::Text;
use callboard_proto::{CheckId, NodeName};

/// How long a process that lost its presence has for a heartbeat.
const GRACE: Duration = Duration::from_millis(400);
/// A leader that checks this long after the deadline was stalled, and heartbeats may still wait in
/// its sockets.
const STALL: Duration = Duration::from_millis(250);
/// When this many hosts lose a presence together, something between them and the registry has
/// failed.
const MANY_HOSTS: usize = 3;

/// A row that ends or fails with a presence.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Dependent {
    /// A TTL check, by the folded name of its node and its id.
    Check((NodeName, CheckId)),
    /// A session, by its id.
    Session(Text),
}

/// The presences that something depends on.
#[derive(Default)]
pub(crate) struct Table {
    by_dependent: HashMap<Dependent, PresenceId>,
    dependents: HashMap<PresenceId, HashSet<Dependent>>,
    /// When the grace period of each lost presence ends.
    lost: HashMap<PresenceId, Instant>,
}

/// The result of expired grace periods.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The processes of these dependents have ended.
    Ended(HashSet<Dependent>),
    /// This many hosts are affected at once; the TTLs decide.
    Widespread(usize),
}

impl Table {
    /// Sets the presence that a check or session depends on.
    pub(crate) fn bind(&mut self, key: &Dependent, presence: Option<PresenceId>) {
        if self.by_dependent.get(key).copied() == presence {
            return;
        }
        if let Some(before) = self.by_dependent.remove(key)
            && let Some(dependents) = self.dependents.get_mut(&before)
        {
            dependents.remove(key);
            if dependents.is_empty() {
                self.remove(before);
            }
        }
        if let Some(presence) = presence {
            self.by_dependent.insert(key.clone(), presence);
            self.dependents
                .entry(presence)
                .or_default()
                .insert(key.clone());
        }
    }

    /// Starts the grace period of a presence, if something depends on it.
    pub(crate) fn lose(&mut self, presence: PresenceId, now: Instant) {
        if self.dependents.contains_key(&presence) {
            self.lost.entry(presence).or_insert(now + GRACE);
        }
    }

    /// The number of presences.
    pub(crate) fn len(&self) -> usize {
        self.dependents.len()
    }

    /// When the next grace period ends.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.lost.values().min().copied()
    }

    /// Decides which lost presences have ended for good, and returns their dependents, unless so
    /// many hosts are affected that the network is the likely cause.
    ///
    /// A *presence* is an open request of a process, and its *dependents* are the checks and
    /// sessions that end with it. A lost one has a grace period for the next heartbeat. `host_of`
    /// returns the address of a dependent's process.
    pub(crate) fn due(
        &mut self,
        now: Instant,
        host_of: impl Fn(&Dependent) -> Option<Text>,
    ) -> Loss {
        // A grace period that ended more than `STALL` ago shows that this leader has stalled.
        // Heartbeats may still wait in its sockets, so the period begins again.
        for end in self.lost.values_mut().filter(|end| **end + STALL < now) {
            *end = now + GRACE;
        }

        let due: Vec<PresenceId> = self
            .lost
            .iter()
            .filter(|(_, end)| **end <= now)
            .map(|(id, _)| *id)
            .collect();
        if due.is_empty() {
            return Loss::Ended(HashSet::new());
        }

        // Counts the hosts of all lost presences, also of those that still have time. A process may
        // register several addresses, so only its lowest one counts.
        let host = |presence| {
            self.dependents
                .get(presence)?
                .iter()
                .filter_map(&host_of)
                .min()
        };
        let hosts = self
            .lost
            .keys()
            .filter_map(host)
            .collect::<HashSet<_>>()
            .len();
        // So many processes hardly end together: the way to the registry has failed. The presences
        // are forgotten, and the TTLs decide.
        if hosts >= MANY_HOSTS {
            for presence in std::mem::take(&mut self.lost).into_keys() {
                self.remove(presence);
            }
            return Loss::Widespread(hosts);
        }

        Loss::Ended(
            due.into_iter()
                .flat_map(|presence| self.remove(presence))
                .collect(),
        )
    }

    /// Forgets a presence, and returns its dependents.
    fn remove(&mut self, presence: PresenceId) -> HashSet<Dependent> {
        self.lost.remove(&presence);
        let dependents = self.dependents.remove(&presence).unwrap_or_default();
        for key in &dependents {
            self.by_dependent.remove(key);
        }
        dependents
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(host: u64, check: u64) -> Dependent {
        Dependent::Session(format!("{host}/{check}").into())
    }

    /// Checks with their presences, all lost at the returned time.
    fn lost(checks: &[(Dependent, u64)]) -> (Table, Instant) {
        let mut presences = Table::default();
        let now = Instant::now();
        for (key, presence) in checks {
            presences.bind(key, Some(PresenceId(*presence)));
            presences.lose(PresenceId(*presence), now);
        }
        (presences, now)
    }

    fn due(presences: &mut Table, now: Instant) -> Loss {
        presences.due(now, |key| match key {
            Dependent::Session(id) => Some(id[..1].into()),
            Dependent::Check(_) => None,
        })
    }

    #[test]
    fn all_checks_of_a_process_end_after_the_grace_period_and_nothing_stays() {
        let keys = [key(1, 1), key(2, 1), key(3, 1)];
        let (mut presences, now) = lost(&keys.clone().map(|key| (key, 7)));
        // Sent before the end of the process, and delivered after it.
        presences.bind(&keys[0], Some(PresenceId(7)));
        assert_eq!(due(&mut presences, now + GRACE / 2), Loss::Ended([].into()));
        assert_eq!(due(&mut presences, now + GRACE), Loss::Ended(keys.into()));
        assert!(
            presences.by_dependent.is_empty()
                && presences.dependents.is_empty()
                && presences.next().is_none()
        );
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
        assert_eq!(
            due(&mut presences, now + GRACE),
            Loss::Ended(checks.map(|(key, _)| key).into())
        );
    }

    #[test]
    fn a_stalled_leader_grants_the_grace_period_again() {
        let (mut presences, now) = lost(&[(key(1, 1), 7)]);
        let late = now + Duration::from_secs(2);
        assert_eq!(due(&mut presences, late), Loss::Ended([].into()));
        assert_eq!(
            due(&mut presences, late + GRACE),
            Loss::Ended([key(1, 1)].into())
        );
    }
}
