//! Notices that a leader lost contact with a quorum of voters. Pure: the time is an argument.
//!
//! The engine refuses writes when its lease is over, but it still counts as leader until another
//! one contacts it. Such a node must not appear as leader: `maintenance` reports it as a candidate
//! until a quorum responds again. And it must not keep the others from electing one: see
//! [`Silence`].

use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::Metrics;

/// The contact of a leader with its quorum.
pub(crate) struct QuorumContact {
    /// How long after its last response a quorum still counts as present.
    lease: Duration,
    /// How long an overdue response is awaited: a process that was paused finds every response
    /// overdue when it resumes.
    grace: Duration,
    /// The term in which this node leads.
    term: Option<u64>,
    heard: Instant,
    /// Since when the response is overdue.
    overdue: Option<Instant>,
    lost: bool,
}

impl QuorumContact {
    pub(crate) fn new(lease: Duration, grace: Duration, now: Instant) -> Self {
        Self {
            lease,
            grace,
            term: None,
            heard: now,
            overdue: None,
            lost: false,
        }
    }

    /// Returns whether the contact is lost. `leads` is the term in which this node leads other
    /// voters, and the time of the last message that a quorum acknowledged.
    pub(crate) fn is_lost(&mut self, leads: Option<(u64, Option<Instant>)>, now: Instant) -> bool {
        let term = leads.map(|(term, _)| term);
        if term != self.term {
            *self = Self {
                term,
                ..Self::new(self.lease, self.grace, now)
            };
        }

        let answered = leads.and_then(|(_, answered)| answered);
        self.heard = answered.map_or(self.heard, |answered| answered.max(self.heard));
        if term.is_none() || now < self.heard + self.lease {
            self.overdue = None;
            self.lost = false;
            return false;
        }

        let overdue = *self.overdue.get_or_insert(now);
        self.lost |= now >= overdue + self.grace;
        self.lost
    }

    /// When to check again, unless a response arrives first.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.term.filter(|_| !self.lost)?;
        Some(
            self.overdue
                .map_or(self.heard + self.lease, |overdue| overdue + self.grace),
        )
    }
}

/// When a leader without a quorum sends nothing. Clones share it.
///
/// Each of its messages keeps the receiver from voting for a lease, and the other voters may need
/// that vote. But it may also be the only one whose log can win. So it sends for one lease, and is
/// silent for three, in which they can hold an election.
///
/// The engine's `quorum_loss_probe_interval` does the same from the moment at which the lease ends.
/// That happens on any busy machine, where it would cost an election each time.
#[derive(Clone)]
pub(crate) struct Silence {
    lease: Duration,
    lost_at: Arc<Mutex<Option<Instant>>>,
}

impl Silence {
    const CYCLE_LEASES: u128 = 4;

    pub(crate) fn new(lease: Duration) -> Self {
        let lost_at = Arc::default();
        Self { lease, lost_at }
    }

    /// Records whether this node leads without a quorum.
    pub(crate) fn set_lost(&self, is_lost: bool, now: Instant) {
        let mut lost_at = self.lost_at.lock();
        *lost_at = is_lost.then(|| lost_at.unwrap_or(now));
    }

    pub(crate) fn is_silent(&self, now: Instant) -> bool {
        let Some(lost_at) = *self.lost_at.lock() else {
            return false;
        };
        let leases = (now - lost_at).as_millis() / self.lease.as_millis().max(1);
        !leases.is_multiple_of(Self::CYCLE_LEASES)
    }
}

/// The term in which this node leads other voters, and the time of the last message that a quorum
/// acknowledged.
pub(crate) fn leads_others(metrics: &Metrics) -> Option<(u64, Option<Instant>)> {
    let others = metrics
        .membership_config
        .membership()
        .get_joint_config()
        .iter()
        .flatten()
        .any(|id| *id != metrics.id);
    let leads = metrics.state == openraft::ServerState::Leader && others;
    let answered = metrics
        .last_quorum_acked
        .as_ref()
        .and_then(|at| Instant::now().checked_sub(at.elapsed()));
    leads.then_some((metrics.current_term, answered))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(500);
    const GRACE: Duration = Duration::from_millis(100);

    #[test]
    fn contact_is_lost_after_the_lease_and_returns_with_an_answer() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut contact = QuorumContact::new(LEASE, GRACE, start);
        assert!(
            !contact.is_lost(None, at(5000)),
            "a follower needs no quorum"
        );
        assert_eq!(contact.next(), None);
        assert!(
            !contact.is_lost(Some((1, None)), at(6000)),
            "a new leader waits for its first response"
        );
        assert_eq!(contact.next(), Some(at(6500)));
        assert!(!contact.is_lost(Some((1, Some(at(6100)))), at(6200)));
        assert!(
            !contact.is_lost(Some((1, Some(at(6100)))), at(6600)),
            "overdue"
        );
        assert_eq!(contact.next(), Some(at(6700)));
        assert!(contact.is_lost(Some((1, Some(at(6100)))), at(6700)));
        assert_eq!(contact.next(), None, "only an answer changes it");
        assert!(!contact.is_lost(Some((1, Some(at(6790)))), at(6800)));
        assert!(
            !contact.is_lost(Some((2, None)), at(9000)),
            "another term starts again"
        );
    }

    #[test]
    fn a_leader_without_a_quorum_is_silent_for_three_leases_in_four() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let silence = Silence::new(LEASE);

        silence.set_lost(true, at(0));
        silence.set_lost(true, at(300));
        let silent = [499, 500, 1999, 2000, 2500].map(|millis| silence.is_silent(at(millis)));
        assert_eq!(silent, [false, true, true, false, true]);

        silence.set_lost(false, at(2500));
        assert!(!silence.is_silent(at(2500)));
    }

    #[test]
    fn a_process_that_was_paused_waits_for_the_answers_to_its_next_messages() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut contact = QuorumContact::new(LEASE, GRACE, start);
        assert!(!contact.is_lost(Some((1, Some(start))), at(10)));
        assert!(!contact.is_lost(Some((1, Some(start))), at(9000)));
        assert!(!contact.is_lost(Some((1, Some(at(9005)))), at(9010)));
    }
}
