//! Combines commands that arrive together into one log entry.
//!
//! A few entries are in flight at once; while they are written to disk, the next batch collects. A
//! single writer therefore waits for one disk write, and many concurrent writers share one. A
//! single server has one entry in flight, because it waits for no other server.

use callboard_registry::{Command, Outcome, Refusal};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};

use crate::error::Error;
use crate::tokens::secret::Secret;
use crate::write::leader_forwarding::Forwarder;
use crate::write::log_entry;
use crate::write::machine;

/// The maximum number of commands in one entry.
const BATCH_MAX: usize = 512;
/// The largest entry of several commands, in bytes. A single command is limited by the log only.
const ENTRY_MAX: usize = 2 << 20;
/// The maximum number of entries in flight in a cluster.
const IN_FLIGHT_MAX: usize = 4;
/// The maximum number of commands that wait for a batch; further senders wait for room.
pub(crate) const QUEUE_MAX: usize = 4096;

/// A command and the receiver of its outcome.
pub(crate) struct Proposal {
    pub(crate) command: Command,
    /// On a client agent, the token that the leader checks.
    pub(crate) token: Option<Secret>,
    pub(crate) answer: oneshot::Sender<Result<Outcome, Error>>,
}

/// Proposes commands until every sender is dropped.
pub(crate) async fn run(forwarder: Forwarder, mut queue: mpsc::Receiver<Proposal>) {
    // The writes are polled in this task: a task for each entry would wake another thread.
    let mut in_flight = FuturesUnordered::new();
    // Whether the last batch had several commands. A single writer never waits for others.
    let mut is_busy = false;
    loop {
        let mut collected = Vec::new();
        let has_room =
            in_flight.is_empty() || in_flight.len() < IN_FLIGHT_MAX && !forwarder.is_alone();
        tokio::select! {
            biased;
            Some(()) = in_flight.next() => continue,
            count = queue.recv_many(&mut collected, BATCH_MAX), if has_room => if count == 0 {
                return in_flight.collect().await;
            }
        }

        if is_busy || !in_flight.is_empty() {
            // This task runs right after the first sender, before the other requests that have
            // already arrived.
            tokio::task::yield_now().await;
            let room = BATCH_MAX - collected.len();
            collected.reserve(queue.len().min(room));
            collected.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
        }

        is_busy = collected.len() > 1;
        in_flight.push(process_by_token(&forwarder, collected));
    }
}

/// Proposes commands in their order. An entry has one token.
async fn process_by_token(forwarder: &Forwarder, mut proposals: Vec<Proposal>) {
    while let Some(first) = proposals.first() {
        let token = first.token.clone();
        let end = proposals
            .iter()
            .position(|proposal| proposal.token != token)
            .unwrap_or(proposals.len());
        let one = proposals
            .drain(..end)
            .map(|proposal| (proposal.command, proposal.answer));
        let (batch, answers): (Vec<_>, Vec<_>) = one.unzip();
        process(forwarder, token.as_ref(), batch, answers).await;
    }
}

/// Proposes a batch as one entry, or as several if it is too large, and sends the outcomes.
async fn process(
    forwarder: &Forwarder,
    token: Option<&Secret>,
    batch: Vec<Command>,
    answers: Vec<oneshot::Sender<Result<Outcome, Error>>>,
) {
    let entry = log_entry::encode(&batch).expect("commands are plain data and always encode");
    if must_split(&entry, &batch) {
        return process_halves(forwarder, token, batch, answers).await;
    }

    // A cancelled request has dropped its receiver, so a failed send is ignored.
    match propose(forwarder, token, &entry, batch).await {
        Ok(outcomes) => {
            for (answer, outcome) in answers.into_iter().zip(outcomes) {
                let _ = answer.send(Ok(outcome));
            }
        }
        // The leader refuses an entry as a whole, but deletions in it must take effect.
        Err(Error::Refused(Refusal::Quota(_))) if answers.len() > 1 => {
            let batch = log_entry::decode(&entry).expect("this node encoded the entry");
            process_halves(forwarder, token, batch, answers).await;
        }
        Err(error) => {
            for answer in answers {
                let _ = answer.send(Err(error.clone()));
            }
        }
    }
}

/// Proposes one half after the other, so that the commands take effect in the order of their
/// arrival.
async fn process_halves(
    forwarder: &Forwarder,
    token: Option<&Secret>,
    mut batch: Vec<Command>,
    mut answers: Vec<oneshot::Sender<Result<Outcome, Error>>>,
) {
    let second = batch.split_off(batch.len() / 2);
    let later = answers.split_off(batch.len());
    Box::pin(process(forwarder, token, batch, answers)).await;
    Box::pin(process(forwarder, token, second, later)).await;
}

async fn propose(
    forwarder: &Forwarder,
    token: Option<&Secret>,
    entry: &[u8],
    batch: Vec<Command>,
) -> Result<Vec<Outcome>, Error> {
    let write = forwarder.write(entry, batch, token).await?;
    outcomes(&write.answer)
}

/// Whether a batch, encoded as `entry`, needs several entries.
pub(crate) fn must_split(entry: &[u8], batch: &[Command]) -> bool {
    batch.len() > BATCH_MAX || entry.len() > ENTRY_MAX && batch.len() > 1
}

/// The outcomes in the registry's response to an entry.
pub(crate) fn outcomes(answer: &[u8]) -> Result<Vec<Outcome>, Error> {
    machine::decode_outcomes(answer).map_err(|error| {
        Error::Forwarded(format!("malformed response of the registry: {error}").into())
    })
}
