//! Decides when a connection or a stream has outlived its use: its host is gone, or its instance has
//! lost the role for which it was chosen, or has left. The sidecar uses it too.
//!
//! The registry's silence alone ends nothing, because it says nothing of the application. A process
//! that has ended needs no rule either: its kernel closes the connections. While the registry is
//! away, the snapshots stay as they are, and so do the connections.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::resolved_rules::TargetView;
use crate::endpoint::Endpoint;
use crate::net::is_unresponsive;
use crate::snapshot::Member;

/// How long a connection outlives the removal or the maintenance of its instance by default.
pub const REMOVED_GRACE: Duration = Duration::from_secs(30);
/// The time between two looks at a connection or a call.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a quiet subscription stays at an instance whose checks time out.
const BUSY_PATIENCE: Duration = Duration::from_secs(30);

/// The cause of the failure of a call whose host is gone.
pub(super) const HOST_IS_LOST: &str =
    "the instance is not healthy, and its host acknowledges no packet";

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
    /// Its host is gone, and another instance can take its place.
    #[error("{HOST_IS_LOST}")]
    LostHost,
    /// It is a quiet subscription, its instance may be frozen, and another is healthy.
    #[error("the instance sends nothing, and its checks time out")]
    Frozen,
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
struct Lasting(Option<Instant>);

impl Lasting {
    #[inline]
    fn end(&mut self) {
        self.0 = None;
    }

    /// Notes whether the condition `holds`, and returns whether it has done so for `patience`.
    fn has_lasted(&mut self, holds: bool, patience: Duration) -> bool {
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
    quiet_and_busy: Lasting,
    away: Lasting,
    /// The service whose registry would now remove the instance for its silence alone.
    expires_from: Option<Arc<str>>,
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
            quiet_and_busy: Lasting::default(),
            away: Lasting::default(),
            expires_from: None,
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
        self.quiet_and_busy.end();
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
        let standing = self.standing(targets);
        let liveness = &self.member.stats().liveness;

        // A short loss of the network is no reason to end what could go nowhere else.
        let is_in_doubt = liveness.is_critical() || standing != Standing::Selected;
        if is_in_doubt && has_successor() && has_lost_host(self.endpoint()) {
            return Some(Ending::LostHost);
        }

        // A busy server may still work on anything but a subscription.
        let may_be_frozen =
            self.carried == Carried::Subscription && liveness.is_busy() && has_successor();
        if self.quiet_and_busy.has_lasted(may_be_frozen, BUSY_PATIENCE) {
            return Some(Ending::Frozen);
        }

        // A grace that the user has chosen holds for a lost role too.
        let follows_role =
            self.carried != Carried::Response && grace.is_none_or(|grace| grace == REMOVED_GRACE);
        if standing == Standing::WithoutRole && follows_role && has_successor() {
            return Some(Ending::LostRole);
        }

        let grace = grace?;
        let is_due = self.away.has_lasted(standing != Standing::Selected, grace);
        is_due.then_some(Ending::Removed(grace))
    }

    fn standing(&mut self, targets: &[TargetView]) -> Standing {
        let chosen = self.member.endpoint();
        let mut standing = Standing::Away;
        let expires_from = self.expires_from.take();

        for target in targets {
            // A target without its first snapshot may still turn out to have the instance.
            let snapshot = target.balancer.snapshot();
            if target.is_active && snapshot.generation() == 0 {
                return Standing::Selected;
            }

            // The row of a lost primary keeps its tag.
            if target.balancer.is_replaced(chosen) {
                standing = Standing::WithoutRole;
                continue;
            }

            // The registry removes a silent instance by itself only if another can take its calls.
            let Some(now) = snapshot.find(chosen.id(), chosen.node()) else {
                if expires_from.as_ref() == Some(&target.service) && takes_calls(target) {
                    self.expires_from = expires_from;
                    return Standing::Selected;
                }
                continue;
            };

            // An instance that has moved to another address is not the one at this connection.
            let is_long_silent = now.is_long_silent();
            let now = now.endpoint();
            if now.authority() != chosen.authority() {
                continue;
            }

            // Maintenance is a decision to take the instance out of use, which a failing check is
            // not.
            if target.is_active && !now.is_in_maintenance && target.contains(now) {
                self.expires_from = is_long_silent.then(|| Arc::clone(&target.service));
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

/// Returns whether the host of an endpoint acknowledges none of the connections to it. Ask about once
/// a second.
pub(super) fn has_lost_host(endpoint: &Endpoint) -> bool {
    endpoint.socket().is_some_and(is_unresponsive)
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
