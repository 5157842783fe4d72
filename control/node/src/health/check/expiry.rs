//! The leader's duties for checks: it fails those without a heartbeat, and deregisters instances
//! that stay critical.

use std::collections::HashMap;
use std::time::Instant;

use callboard_cluster::LeaderTerm;
use callboard_proto::CheckStatus;
use callboard_proto::check::TTL_EXPIRED;
use callboard_proto::condition::{Cause, Condition};
use callboard_proto::text_facts::PROCESS_ENDED;
use callboard_registry::{Command, Missing, Prune};
use parking_lot::Mutex;
use tracing::{info, warn};

use super::checks::State;
use super::key::Key;
use super::reap::Reap;
use super::silence;

/// Makes the checks critical whose timers fire now, and returns the keys of those timers.
pub(super) async fn fail_silent_checks(term: &LeaderTerm, state: &Mutex<State>) -> Vec<Key> {
    let registry = term.registry();
    let (fired, process_ended) = {
        let mut state = state.lock();
        let now = Instant::now();
        let fired = state.timers.due_despite(term.last_pause(now), now);
        (fired, std::mem::take(&mut state.ended))
    };

    let mut expired = Vec::new();
    let mut commands = Vec::new();
    for key @ (node, id) in &fired {
        let check = registry.check(node, id.as_str());
        let Some(check) = check.filter(|check| check.status != CheckStatus::Critical) else {
            continue;
        };

        // The expiry quotes the output of the last heartbeat, and replaces it if it is delayed.
        let outputs = &mut state.lock().outputs;
        let (cause, output) = if process_ended.contains(key) {
            (Cause::ProcessEnded, PROCESS_ENDED.into())
        } else {
            let last = outputs.newest(key).unwrap_or_else(|| check.output.clone());
            (Cause::Expired, expired_output(&last).into())
        };
        outputs.remove(key);

        expired.push(key);
        commands.push(Command::UpdateCheck {
            node: node.clone(),
            id: id.clone(),
            status: CheckStatus::Critical,
            output,
            condition: Some(Condition::caused_by(cause)),
        });
    }

    if let Err(error) = term.propose_all(&commands).await {
        let error = &error as &dyn std::error::Error;
        warn!(
            error,
            "could not write expired checks; their TTLs start again"
        );
        return fired;
    }
    for key @ (node, check) in expired {
        if process_ended.contains(key) {
            info!(%node, %check, "the process of a check ended; it is critical now");
        } else {
            info!(%node, %check, "a check had no report within its TTL; it is critical now");
        }
    }
    fired
}

/// Returns the output of an expired check; `last` is its previous output.
fn expired_output(last: &str) -> String {
    if last.is_empty() {
        TTL_EXPIRED.into()
    } else {
        format!("{TTL_EXPIRED} (last output before timeout follows): {last}")
    }
}

/// Tells callers which silent instances have lost their address to another program.
pub(super) async fn end_displaced(term: &LeaderTerm) {
    let commands = silence::end_displaced(&term.registry());
    if !commands.is_empty()
        && let Err(error) = term.propose_all(&commands).await
    {
        let error = &error as &dyn std::error::Error;
        warn!(error, "could not mark displaced instances; retrying");
    }
}

/// Deregisters the instances with a check that has been critical for too long.
pub(super) async fn reap(term: &LeaderTerm, reaps: &HashMap<Key, Reap>) {
    let now = Instant::now();
    if term.has_just_resumed() {
        return;
    }

    for ((node, id), reap) in reaps {
        if !reap.is_due(now) {
            continue;
        }
        let registry = term.registry();
        let check = registry.check(node, id.as_str());
        let Some(check) = check.filter(|check| check.status == CheckStatus::Critical) else {
            continue;
        };
        if !reap.is_due_in_silence(now) && silence::is_last_resort(&registry, check) {
            continue;
        }

        // The node goes with its last instance, unless it has an agent: that has a health check and
        // so never becomes empty.
        let instance = &check.instance;
        info!(%node, %instance, check = %id, "deregistering an instance that stayed critical");
        let command = Command::DeregisterInstance {
            node: node.clone(),
            id: instance.clone(),
            prune: Prune::EmptyNode,
            missing: Missing::Ignore,
        };
        if let Err(error) = term.propose(command).await {
            let error = &error as &dyn std::error::Error;
            warn!(%node, %instance, error, "could not deregister an instance; retrying");
        }
    }
}
