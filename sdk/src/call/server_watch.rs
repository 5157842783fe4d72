//! Decides when a connection or a stream has outlived its use: its instance is dead, has lost the
//! role for which it was chosen, or has left. The sidecar uses it too.
//!
//! TCP cannot tell: a lost host takes a quarter of an hour to fail a write, a frozen process
//! acknowledges keepalives, and a former primary is alive. But the registry knows within seconds.
//! While that is away, the snapshots stay as they are, and so do the connections.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::resolved_rules::TargetView;
use crate::endpoint::Endpoint;
use crate::snapshot::Member;

/// How long a connection outlives the removal or the maintenance of its instance by default.
pub const REMOVED_GRACE: Duration = Duration::from_secs(30);
/// The time between two looks at a connection or a call.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a connection outlives the last sign of life of a lost instance.
const LOST_PATIENCE: Duration = Duration::from_secs(5);
/// The same for a call on which a busy server may still work.
pub(super) const BUSY_PATIENCE: Duration = Duration::from_secs(30);

/// The cause of the failure of a silent call.
pub(super) const SERVER_IS_DEAD: &str =
    "the instance is silent, and the registry gets no sign of life from it";

/// What is open at an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Carried {
    /// Bytes of an unknown protocol. They may be a long transaction, so they outlast checks that
    /// time out.
    Bytes,
    /// A gRPC stream, server-sent events or a WebSocket, which its client opens again.
    Subscription,
    /// A response that ends by itself, and so may outlast a role.
    Response,
}

/// Why a connection or a stream ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Ending {
    /// Its instance is dead, and another can take its place.
    #[error("{SERVER_IS_DEAD}")]
    Dead,
    /// Its instance no longer has its role, and another has.
    #[error(
        "the instance has lost the tag or filter for which it was chosen, and another one has it"
    )]
    LostRole,
    /// Calls have not gone to its instance for this long.
    #[error("the instance left the upstream or went into maintenance {0:?} ago")]
    Removed(Duration),
}

/// For how long a condition has held, counted from the first look that saw it.
#[derive(Debug, Default)]
pub(super) struct Lasting(Option<Instant>);

impl Lasting {
    #[inline]
    pub(super) fn end(&mut self) {
        self.0 = None;
    }

    /// Notes whether the condition `holds`, and returns whether it has done so for `patience`.
    pub(super) fn has_lasted(&mut self, holds: bool, patience: Duration) -> bool {
        if !holds {
            self.end();
            return false;
        }
        self.0.get_or_insert_with(Instant::now).elapsed() >= patience
    }
}

/// Follows the instance of one connection or stream.
#[derive(Debug)]
pub struct ServerWatch {
    /// The instance as it was when it was chosen.
    pub(super) member: Arc<Member>,
    carried: Carried,
    silent_and_lost: Lasting,
    silent_and_busy: Lasting,
    away: Lasting,
}

/// Where an instance stands among the targets of its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    Selected,
    WithoutRole,
    Away,
}

impl ServerWatch {
    /// Begins to follow an instance.
    #[must_use]
    pub fn new(member: Arc<Member>, carried: Carried) -> Self {
        Self {
            member,
            carried,
            silent_and_lost: Lasting::default(),
            silent_and_busy: Lasting::default(),
            away: Lasting::default(),
        }
    }

    /// Returns the instance.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        self.member.endpoint()
    }

    /// Notes that data has come from the instance. Data for it proves nothing: the kernel takes that.
    #[inline]
    pub fn heard(&mut self) {
        self.silent_and_lost.end();
        self.silent_and_busy.end();
    }

    /// Returns why the connection should end now. Ask about once a second. `targets` is none while
    /// the rules are unknown. Without a `grace`, it may outlive a removal for any time.
    pub fn look(
        &mut self,
        targets: Option<&[TargetView]>,
        grace: Option<Duration>,
    ) -> Option<Ending> {
        let targets = targets?;
        let has_successor = || targets.iter().any(takes_calls);

        // A lost instance's silence counts before it has a successor, so that a pool moves as soon
        // as a standby is promoted. A busy one's does not, because until then it still gets calls.
        let stats = self.member.stats();
        let is_lost = self
            .silent_and_lost
            .has_lasted(stats.is_lost(), LOST_PATIENCE);
        let may_be_frozen =
            self.carried != Carried::Bytes && stats.is_unresponsive() && has_successor();
        let is_frozen = self
            .silent_and_busy
            .has_lasted(may_be_frozen, BUSY_PATIENCE);
        if is_frozen || (is_lost && has_successor()) {
            return Some(Ending::Dead);
        }

        // A grace that the user has chosen holds for a lost role too.
        let standing = self.standing(targets);
        let follows_role =
            self.carried != Carried::Response && grace.is_none_or(|grace| grace == REMOVED_GRACE);
        if standing == Standing::WithoutRole && follows_role && has_successor() {
            return Some(Ending::LostRole);
        }

        let grace = grace?;
        let is_due = self.away.has_lasted(standing != Standing::Selected, grace);
        is_due.then_some(Ending::Removed(grace))
    }

    fn standing(&self, targets: &[TargetView]) -> Standing {
        let chosen = self.member.endpoint();
        let mut standing = Standing::Away;

        for target in targets {
            // A target without its first snapshot may still turn out to have the instance.
            let snapshot = target.balancer.snapshot();
            if target.is_active && snapshot.generation() == 0 {
                return Standing::Selected;
            }

            // An instance that has moved to another address is not the one at this connection.
            let listed = snapshot.find(chosen.id(), chosen.node());
            let listed = listed.map(|member| member.endpoint());
            let Some(now) = listed.filter(|now| now.authority() == chosen.authority()) else {
                continue;
            };

            // Maintenance is a decision to take the instance out of use, which a failing check is
            // not.
            if target.is_active && !now.is_in_maintenance && target.contains(now) {
                return Standing::Selected;
            }
            // A filter may ask for health, which is no role.
            if target.contains(chosen)
                && !target.contains(&now.clone().with_health(chosen.health()))
            {
                standing = Standing::WithoutRole;
            }
        }
        standing
    }
}

/// Returns whether a new call would find an instance at this target.
fn takes_calls(target: &TargetView) -> bool {
    let snapshot = target.balancer.snapshot();
    let mut healthy = snapshot.eligible();
    target.is_active && healthy.any(|(_, member)| target.contains(member.endpoint()))
}

#[cfg(test)]
#[path = "server_watch_tests.rs"]
mod tests;
