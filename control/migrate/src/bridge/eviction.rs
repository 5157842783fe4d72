//! Takes their locks from the hosts that are still with Callboard at an abort.
//!
//! Consul frees these locks when the bridge's rows go. Before that, each holder must have seen its
//! loss and stopped. It now reads Callboard's copy, in which no key has a session of Consul.

use std::time::Duration;

use callboard_common::target::Target;
use callboard_proto::bridge::Move;
use tokio::time::sleep;

use super::errand::{Errand, WayToConsul};
use super::lease::destroy_session;
use super::locks::{self, HeldLock};
use super::request;
use crate::error::Error;
use crate::remote::Remote;

/// The time that a holder gets to stop. `consul lock` kills its child after five seconds.
const GRACE: Duration = Duration::from_secs(6);

/// Returns once Consul may free the locks. `say` and the waiting commands get a line for each.
pub(super) async fn evict(
    consul: WayToConsul<'_>,
    own: &Remote,
    state: &Move,
    force: bool,
    say: fn(&str),
) -> Result<(), Error> {
    // Callboard has holders of its own if it still led.
    let mut held = locks::held_in_callboard(own).await?;
    for lock in &held {
        destroy_session(own, &lock.session).await?;
    }

    let mut lines = Vec::new();
    match consul
        .run::<Vec<HeldLock>>(state, Errand::ReadMovedLocks)
        .await
    {
        Ok(in_consul) => held.extend(in_consul),
        Err(error) if force => lines.push(format!("moved hosts may lose further locks: {error}")),
        Err(error) => return Err(error),
    }
    for lock in &held {
        lines.push(revoke(own, lock).await?);
    }
    if lines.is_empty() {
        return Ok(());
    }

    let text = lines.join("\n");
    say(&text);
    request::respond_to_end(own, &text).await?;
    if !held.is_empty() {
        sleep(GRACE).await;
    }
    Ok(())
}

/// Lets a holder see its loss, and returns the line for the operator.
async fn revoke(own: &Remote, lock: &HeldLock) -> Result<String, Error> {
    let HeldLock { key, session, node } = lock;
    // A contender for a semaphore locks a key that is named after its session.
    let Some(prefix) = key.strip_suffix(&format!("/{session}")) else {
        return Ok(format!("{node} loses the lock {key}"));
    };

    // Its holder watches only the list of holders, in which the copy still has it.
    let holders = Target::of("/v1/kv/", &format!("{prefix}/.lock"));
    own.delete("emptying a semaphore", holders).await?;
    Ok(format!("{node} loses its place in the semaphore {prefix}"))
}
