//! Decides when an open connection ends because calls no longer go to its instance. The sidecar
//! uses it too.

use std::time::Duration;

use tokio::time::Instant;

use super::resolved_rules::TargetView;
use crate::endpoint::Endpoint;

/// How long a connection outlives the removal of its instance by default.
pub const REMOVED_GRACE: Duration = Duration::from_secs(30);

/// The instance of one connection, and since when it is in no target that gets calls.
#[derive(Debug)]
pub struct Removal {
    /// Its ID, node and address.
    instance: [Box<str>; 3],
    since: Option<Instant>,
}

impl Removal {
    /// Begins to follow an instance.
    #[must_use]
    pub fn of(instance: &Endpoint) -> Self {
        Self {
            instance: [instance.id(), instance.node(), instance.authority()].map(Box::from),
            since: None,
        }
    }

    /// Returns whether the instance has been away for `grace`. `targets` is none while the rules
    /// are unknown.
    pub fn is_due(&mut self, targets: Option<&[TargetView]>, grace: Duration) -> bool {
        let [id, node, address] = &self.instance;
        let may_have_it = |target: &TargetView| {
            let snapshot = target.balancer.snapshot();
            let endpoint = snapshot.find(id, node).map(|member| member.endpoint());
            snapshot.generation() == 0
                || endpoint.is_some_and(|it| it.authority() == &**address && target.contains(it))
        };
        let is_away = targets
            .is_some_and(|targets| !targets.iter().filter(|it| it.is_active).any(may_have_it));
        self.since = is_away.then(|| self.since.unwrap_or_else(Instant::now));
        self.since.is_some_and(|since| since.elapsed() >= grace)
    }
}
