//! Decides when an open connection ends because calls no longer go to its instance. The sidecar
//! uses it too.

use std::time::Duration;

use tokio::time::Instant;

use super::resolved_rules::TargetView;
use crate::endpoint::Endpoint;

/// How long a connection outlives the removal or the maintenance of its instance by default.
pub const REMOVED_GRACE: Duration = Duration::from_secs(30);

/// The instance of one connection, and since when it is in maintenance or in no target that gets
/// calls.
#[derive(Debug)]
pub struct Removal {
    id: Box<str>,
    node: Box<str>,
    authority: Box<str>,
    away_since: Option<Instant>,
}

impl Removal {
    /// Begins to follow an instance.
    #[must_use]
    pub fn of(instance: &Endpoint) -> Self {
        Self {
            id: instance.id().into(),
            node: instance.node().into(),
            authority: instance.authority().into(),
            away_since: None,
        }
    }

    /// Returns whether the instance has been away for `grace`. `targets` is none while the rules
    /// are unknown.
    pub fn is_due(&mut self, targets: Option<&[TargetView]>, grace: Duration) -> bool {
        let is_away = targets.is_some_and(|targets| {
            !targets
                .iter()
                .any(|target| target.is_active && self.may_be_in(target))
        });
        if !is_away {
            self.away_since = None;
            return false;
        }

        self.away_since.get_or_insert_with(Instant::now).elapsed() >= grace
    }

    fn may_be_in(&self, target: &TargetView) -> bool {
        // A target without its first snapshot may still turn out to have the instance.
        let snapshot = target.balancer.snapshot();
        if snapshot.generation() == 0 {
            return true;
        }

        // An instance that has moved to another address is not the one at this connection.
        // Maintenance is a decision to take the instance out of use, which a failing check is not.
        snapshot.find(&self.id, &self.node).is_some_and(|member| {
            let endpoint = member.endpoint();
            endpoint.authority() == &*self.authority
                && !endpoint.is_in_maintenance
                && target.contains(endpoint)
        })
    }
}
