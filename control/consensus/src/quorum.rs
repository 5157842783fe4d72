//! Notices that a leader lost contact with a quorum of voters. Pure: the time is an argument.
//!
//! The engine refuses writes when its lease is over, but it still counts as leader until another
//! one contacts it. Such a node must not appear as leader: `maintenance` reports it as a candidate
//! until a quorum responds again.

use std::time::Duration;

use openraft::Instant as _;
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
    fn a_process_that_was_paused_waits_for_the_answers_to_its_next_messages() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut contact = QuorumContact::new(LEASE, GRACE, start);
        assert!(!contact.is_lost(Some((1, Some(start))), at(10)));
        assert!(!contact.is_lost(Some((1, Some(start))), at(9000)));
        assert!(!contact.is_lost(Some((1, Some(at(9005)))), at(9010)));
    }
}
