//! Hands the edges and the missed workers from one leader to the next, by rows of the registry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_cluster::{Cluster, LeaderTerm};
use callboard_diagnosis::traffic::Traffic;
use callboard_proto::api::known_process::KnownProcess;
use callboard_proto::text::Text;
use callboard_registry::{Command, Note, Registry};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// How often the rows are compared with what the leader knows.
const ROUND: Duration = Duration::from_secs(1);
/// The maximum number of rows in one write.
const BATCH_MAX: usize = 16;

/// Runs until `stop` is cancelled.
pub async fn keep_known_processes(
    cluster: Cluster,
    traffic: Arc<Mutex<Traffic>>,
    stop: CancellationToken,
) {
    let lead = |term| as_leader(term, cluster.leadership().borrow().term, &traffic);
    cluster.while_leader(stop, lead).await;
}

async fn as_leader(term: LeaderTerm, number: u64, traffic: &Mutex<Traffic>) {
    let now_s = || callboard_cluster::acl::now().as_secs();
    for (key, row) in term.registry().known_processes() {
        let mut traffic = traffic.lock();
        traffic
            .in_term(number)
            .expect(key, row, now_s(), Instant::now());
    }

    loop {
        tokio::time::sleep(ROUND).await;
        let wanted = traffic
            .lock()
            .in_term(number)
            .known(now_s(), Instant::now());
        let changes = changes(&term.registry(), wanted);
        if changes.is_empty() {
            continue;
        }

        let command = Command::of_note(Note::KnowProcesses(changes));
        if let Err(error) = term.propose(command).await
            && !term.is_over()
        {
            let error = &error as &dyn std::error::Error;
            warn!(error, "could not store the known edges; retrying");
        }
    }
}

fn changes(
    registry: &Registry,
    mut wanted: BTreeMap<String, KnownProcess>,
) -> Vec<(Text, Option<KnownProcess>)> {
    let mut changes = Vec::new();
    for (key, stored) in registry.known_processes() {
        let mut row = wanted.remove(&**key);
        // The time is worked out anew in each round, and would differ by a second.
        if let Some(row) = row.as_mut().filter(|it| it.missed_since.is_some()) {
            row.missed_since = stored.missed_since.or(row.missed_since);
        }
        if row.as_ref() != Some(stored) {
            changes.push((key.clone(), row));
        }
    }

    changes.extend(wanted.into_iter().map(|(key, row)| (key.into(), Some(row))));
    changes.truncate(BATCH_MAX);
    changes
}
