//! Holds a call while the last instance of its service restarts.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::time_limits::TimeLimits;
use crate::balance::Balancer;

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
}

/// Waits until `balancer` has an instance again, within the limits of the call.
pub(super) async fn until_restarted(
    balancer: &Balancer,
    limits: &TimeLimits,
) -> Result<(), WaitError> {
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
    }
    if !balancer.has_pickers() {
        return Err(WaitError::NotBack(began.elapsed()));
    }

    // The call keeps at least half of its remaining time.
    let now = Instant::now();
    let turn = now + SPACING * ahead as u32;
    sleep_until(limit.map_or(turn, |limit| turn.min(now + (limit - now) / 2))).await;
    Ok(())
}
