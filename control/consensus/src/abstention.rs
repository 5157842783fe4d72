//! Keeps a node out of elections while it may have forgotten a promise.
//!
//! A node that responds to a leader promises to elect no other during the lease; a restart forgets
//! that. A node that acknowledges entries promises to elect no candidate without them; a damaged
//! log forgets that.

use std::sync::atomic::{AtomicBool, Ordering};

use openraft::LogIdOptionExt as _;
use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use crate::types::{LogId, Types};

pub(crate) struct Abstention {
    /// The expiry of any lease that this node may have granted before it started.
    lease_end: Instant,
    repairing: AtomicBool,
}

impl Abstention {
    pub(crate) fn new(lease_end: Instant, repairing: bool) -> Self {
        Self {
            lease_end,
            repairing: AtomicBool::new(repairing),
        }
    }

    pub(crate) fn lease_end(&self) -> Instant {
        self.lease_end
    }

    /// Whether the log may lack entries that this node acknowledged.
    pub(crate) fn is_repairing(&self) -> bool {
        self.repairing.load(Ordering::Acquire)
    }

    /// Whether this node may vote. A leader that hands leadership over has given up its lease.
    pub(crate) fn may_vote(&self, handed_over: bool) -> bool {
        !self.is_repairing() && (handed_over || Instant::now() >= self.lease_end)
    }

    /// Whether the repair is complete once this node has accepted a request.
    ///
    /// An append request starts after the last entry that the leader believes this node to have. If
    /// it also reaches a committed entry of the leader's own term, the log has every entry that
    /// was committed with the help of this node. Requests that were made before this node
    /// started prove nothing; their time limit is at most a lease.
    pub(crate) fn is_repaired_by(&self, request: &AppendEntriesRequest<Types>) -> bool {
        let end = request.prev_log_id.next_index() + request.entries.len() as u64;
        let is_reached = |committed: LogId| {
            committed.leader_id == request.vote.leader_id && committed.index < end
        };
        self.is_repairing()
            && Instant::now() >= self.lease_end
            && request.leader_commit.is_some_and(is_reached)
    }

    /// Ends the repair. Returns false if it had ended before.
    pub(crate) fn end_repair(&self) -> bool {
        self.repairing.swap(false, Ordering::AcqRel)
    }
}
