//! Read barriers: a read waits until this node has applied every write that was acknowledged before
//! the read started.
//!
//! A follower asks the leader for the log index to wait for. Reads that arrive while a request is
//! in flight share the next one. Both servers handle it in their consensus runtime: behind the
//! requests of clients it would time out, and a busy leader would seem absent.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use crate::error::Error;
use crate::rpc::{Lane, ReadGuarantee};
use crate::tasks::Tasks;
use crate::write::leader_forwarding::{Forwarder, Leader};

/// How many reads may wait for the next request; further ones wait for room.
const READS_MAX: usize = 4096;

/// Where the log index for one waiting read is sent; `None` when the leader did not confirm.
type Waiting = oneshot::Sender<Option<u64>>;

/// The queues of waiting reads; clones share them.
#[derive(Clone)]
pub(crate) struct ReadBarriers {
    forwarder: Forwarder,
    queues: Arc<HashMap<ReadGuarantee, mpsc::Sender<Waiting>>>,
}

impl ReadBarriers {
    /// Starts one task per guarantee, which runs until the last handle is dropped.
    pub(crate) fn start(forwarder: &Forwarder, tasks: &Tasks) -> ReadBarriers {
        let queue = |guarantee| {
            let (queue, waiting) = mpsc::channel(READS_MAX);
            tasks.duty(
                "read barriers",
                ask_for_all(forwarder.clone(), guarantee, waiting),
            );
            (guarantee, queue)
        };
        let queues = [ReadGuarantee::Lease, ReadGuarantee::Quorum]
            .into_iter()
            .map(queue)
            .collect();
        ReadBarriers {
            forwarder: forwarder.clone(),
            queues: Arc::new(queues),
        }
    }

    /// Waits until this node shows every write that was acknowledged before the call.
    pub(crate) async fn wait(&self, guarantee: ReadGuarantee) -> Result<(), Error> {
        // A deliberate bug, which the simulator switches on to show that it finds stale reads.
        #[cfg(feature = "bugs")]
        if callboard_consensus::bugs::Bug::StaleRead.is_on()
            && self.forwarder.raft.quorum_silence().is_some()
        {
            return Ok(());
        }

        // A failed confirmation usually means an election, so it is tried again until the deadline.
        let deadline = self.forwarder.deadline();
        loop {
            match self.forwarder.leader() {
                Leader::Local(_) => {
                    if self
                        .forwarder
                        .raft
                        .read_barrier(guarantee.into())
                        .await
                        .is_ok()
                    {
                        return Ok(());
                    }
                }
                // The leader confirms its leadership, and names the index that this node needs.
                Leader::Remote(_) => {
                    if let Some(index) = self.ask(guarantee).await {
                        return self.forwarder.wait_applied(index).await;
                    }
                }
                Leader::Unknown => {}
            }
            self.forwarder.pause(deadline).await?;
        }
    }

    async fn ask(&self, guarantee: ReadGuarantee) -> Option<u64> {
        let (answer, index) = oneshot::channel();
        self.queues.get(&guarantee)?.send(answer).await.ok()?;
        index.await.ok()?
    }
}

async fn ask_for_all(
    forwarder: Forwarder,
    guarantee: ReadGuarantee,
    mut waiting: mpsc::Receiver<Waiting>,
) {
    // Thousands of client agents must not compete with Raft.
    let is_client_agent = forwarder.feed.is_some();
    let lane = if is_client_agent {
        Lane::General
    } else {
        Lane::Barrier
    };

    let mut reads = Vec::new();
    while waiting.recv_many(&mut reads, READS_MAX).await > 0 {
        let index = forwarder.confirm_leader(guarantee, lane).await;
        for read in reads.drain(..) {
            // A cancelled read has dropped its receiver.
            let _ = read.send(index);
        }
    }
}
