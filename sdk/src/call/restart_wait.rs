//! Holds a call while the last instance of its service restarts.
//!
//! While that instance still drains, the call goes there if it can. The drain may be waiting for a
//! request whose handler makes this very call, also by way of other services.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::destination::CallSource;
use super::time_limits::TimeLimits;
use crate::balance::Balancer;
use crate::endpoint::Endpoint;
use crate::load::PROBE_META;
use crate::snapshot::Member;

/// The most calls of one process that wait for one service. Further ones fail at once.
const RESTART_WAITERS_MAX: usize = 1024;
/// The time between two looks of a waiting call.
const POLL: Duration = Duration::from_millis(50);
/// The time between two calls that leave. All at once would overflow the backlog of a new process.
const SPACING: Duration = Duration::from_millis(2);

/// Why a call has not got an instance although it was to wait for one.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(super) enum WaitError {
    #[error("its last instance restarts, and {RESTART_WAITERS_MAX} calls wait for it already")]
    TooMany,
    #[error(
        "its last instance has stopped, and none has started while the call waited for {0:.1?}"
    )]
    NotBack(Duration),
    #[error("its last instance is this process, which drains and takes no further calls")]
    OwnDrain,
}

/// What becomes of a call that meets the very end of a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    /// It can be sent again.
    Resent,
    /// It may be lost, as a long body or the first bytes of a connection are.
    MayBeLost,
    /// A connection, which is safe if it begins with a handshake of the mesh.
    Connection,
    /// It fails even at a closed port, which its sender cannot tell from a broken connection.
    Lost,
}

/// Where a call goes after its wait.
pub(super) enum Next {
    /// To the instance that still drains.
    Draining(Arc<Member>),
    /// To an instance that the balancer picks.
    Restarted,
}

/// Waits until `balancer` has an instance for the call, within the limits of the call.
pub(super) async fn until_callable(
    balancer: &Balancer,
    limits: &TimeLimits,
    refused: Refused,
) -> Result<Next, WaitError> {
    if let Some(member) = draining_instance(balancer, refused)? {
        return Ok(Next::Draining(member));
    }

    let place = balancer.count_waiter();
    // The balancer has one reference, and this call another.
    let ahead = Arc::strong_count(&place) - 2;
    if ahead >= RESTART_WAITERS_MAX {
        return Err(WaitError::TooMany);
    }

    let began = Instant::now();
    let limit = limits.earliest();
    while balancer.is_restarting() {
        let look_at = Instant::now() + POLL;
        if limit.is_some_and(|limit| limit <= look_at) {
            return Err(WaitError::NotBack(began.elapsed()));
        }
        sleep_until(look_at).await;

        if let Some(member) = draining_instance(balancer, refused)? {
            return Ok(Next::Draining(member));
        }
    }
    if !balancer.has_pickers() {
        return Err(WaitError::NotBack(began.elapsed()));
    }

    // The call keeps at least half of its remaining time.
    let now = Instant::now();
    let turn = now + SPACING * ahead as u32;
    sleep_until(limit.map_or(turn, |limit| turn.min(now + (limit - now) / 2))).await;
    Ok(Next::Restarted)
}

/// Returns the instance that drains, if the call should go there now.
fn draining_instance(
    balancer: &Balancer,
    refused: Refused,
) -> Result<Option<Arc<Member>>, WaitError> {
    let Some(instance) = balancer.draining_instance() else {
        return Ok(None);
    };
    let endpoint = instance.member.endpoint();

    // Only our own servers finish every request that they take during a drain. But a process cannot
    // wait for its own restart.
    let has_our_server = endpoint.meta().contains_key(PROBE_META);
    if !has_our_server || refused == Refused::Lost {
        let is_own = is_own(balancer, endpoint);
        if is_own && instance.has_refused {
            return Err(WaitError::OwnDrain);
        }
        return Ok(is_own.then_some(instance.member));
    }

    // A plain drain ends soon, so a call that its end could lose had better wait.
    let is_safe = match refused {
        Refused::Resent => true,
        Refused::MayBeLost | Refused::Lost => false,
        Refused::Connection => endpoint.mesh_service.is_some(),
    };
    let is_callable = !instance.has_refused && (is_safe || instance.is_held_up);
    Ok(is_callable.then_some(instance.member))
}

/// Returns whether this process has registered an endpoint.
pub(super) fn is_own(balancer: &Balancer, endpoint: &Endpoint) -> bool {
    let source = balancer.owner::<Box<dyn CallSource>>();
    source.is_some_and(|source| source.has_registered(endpoint))
}
