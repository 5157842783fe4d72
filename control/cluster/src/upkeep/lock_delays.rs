//! Ends lock delays when their time has passed.
//!
//! Every server measures each delay from when it first sees it, so a new leader neither cuts one
//! short nor begins it again. After a restart, a delay ends late.

use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_proto::text::Text;
use callboard_registry::{Command, Note, Registry, Topic};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::handle::Cluster;
use crate::leader_term::LeaderTerm;
use crate::ttl_timers::{TtlTimers, sleep_until};

/// The pause after a failed write.
const RETRY: Duration = Duration::from_millis(200);
/// The maximum number of keys in one write.
const BATCH_MAX: usize = 256;

/// Runs until stopped.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    let mut changes = cluster.hub().subscribe(&[Topic::LockDelays]);
    let mut timers = TtlTimers::default();
    let mut seen = Arc::<Registry>::default();
    let mut term = cluster.term();

    loop {
        // Only the delays are kept, or an old state would hold the memory of deleted keys.
        let registry = Arc::new(cluster.registry().only_lock_delays());
        for (key, delay) in registry.lock_delays_since(&seen) {
            match delay {
                Some(delay) => drop(timers.start(key.clone(), delay.length, Instant::now())),
                None => timers.remove(key),
            }
        }
        seen = registry;

        let leads = term.is_some();
        tokio::select! {
            () = stop.cancelled() => return,
            () = changes.changed() => {}
            is_running = cluster.term_change(&mut term) => if !is_running { return },
            () = sleep_until(timers.next()), if leads => {
                if let Some(term) = &term {
                    end_due(term, &seen, &mut timers).await;
                }
            }
        }
    }
}

async fn end_due(term: &LeaderTerm, seen: &Registry, timers: &mut TtlTimers<Text>) {
    for keys in timers.due(Instant::now()).chunks(BATCH_MAX) {
        let with_index = |key: &Text| Some((key.clone(), seen.lock_delay(key)?.since));
        let note = Note::EndLockDelays(keys.iter().filter_map(with_index).collect());
        let Err(error) = term.propose(Command::of_note(note)).await else {
            continue;
        };

        if !term.is_over() {
            let error = &error as &dyn std::error::Error;
            warn!(error, "could not end lock delays; retrying");
        }
        for key in keys {
            timers.start(key.clone(), RETRY, Instant::now());
        }
    }
}
