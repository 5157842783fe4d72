//! Notices that the committed entries of this node are not those of the leader.
//!
//! Raft rules that out, but a recovery commits the whole log of each survivor, and the logs may
//! differ. The engine takes committed entries as equal without comparing them, so every message of
//! a leader is checked here first.

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;
use tracing::warn;

use crate::checkpoint::CheckpointStore;
use crate::engine_slot::EngineSlot;
use crate::era;
use crate::error::Error;
use crate::log::LogStore;
use crate::state::Engine;
use crate::types::{LogId, Vote};

#[derive(Clone)]
pub(crate) struct ForkCheck {
    pub(crate) engine: Arc<EngineSlot>,
    pub(crate) log: LogStore,
    pub(crate) checkpoints: Arc<CheckpointStore>,
}

impl ForkCheck {
    /// Checks a leader's message for a fork, and returns the engine that may handle the message.
    ///
    /// There is a fork if one of the `entries` that the message names cannot be in one log with
    /// this node's last committed entry. The message is then refused. If the leader's history has
    /// precedence, this node discards its own, and the leader repeats the message.
    pub(crate) fn admit(
        &self,
        leader: Vote,
        entries: impl IntoIterator<Item = LogId>,
    ) -> Result<Engine, Error> {
        let mut admitted = Err(Error::OtherHistory);
        // The check runs under the lock of the `discarding` channel. Otherwise a fork that was
        // found in the old history could discard the history that has just replaced it.
        self.engine.discarding.send_if_modified(|discarding| {
            if *discarding {
                return false;
            }

            let engine = self.engine.get();
            // Purged entries and those in a checkpoint were committed too.
            let committed = self
                .log
                .committed()
                .max(self.log.purged())
                .max(self.checkpoints.covered());

            // The engine refuses a deposed leader, whose entries prove nothing.
            let committed = committed.filter(|_| Some(leader) >= self.log.vote());
            let Some(own_entry) = committed.filter(|own_entry| {
                entries
                    .into_iter()
                    .any(|entry| contradict(*own_entry, entry))
            }) else {
                admitted = Ok(engine);
                return false;
            };

            // Servers that a recovery has left out must not undo it, so the history yields only to
            // a leader from a later recovery, or to one of its own voters.
            let members = Arc::clone(&engine.metrics().borrow_watched().membership_config);
            let is_from_later_era = era::next(own_entry.leader_id.term) <= leader.leader_id.term;
            *discarding =
                is_from_later_era || members.voter_ids().any(|id| id == leader.leader_id.node_id);
            if *discarding {
                warn!(
                    last_index = own_entry.index,
                    "the log has entries that the leader lacks; discarding it"
                );
            }
            *discarding
        });
        admitted
    }
}

/// Whether no log can contain both entries: in one log, a later entry never has an earlier leader.
fn contradict(one: LogId, other: LogId) -> bool {
    one.index.cmp(&other.index) != one.cmp(&other)
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;

    use super::*;
    use crate::types::Types;

    #[test]
    fn entries_contradict_if_terms_and_indexes_are_ordered_differently() {
        let check =
            |(term, index)| contradict(log_id::<Types>(2, 1, 20), log_id::<Types>(term, 1, index));
        assert_eq!(
            [(2, 20), (2, 19), (2, 21), (1, 19), (3, 21)].map(check),
            [false; 5]
        );
        assert_eq!([(1, 20), (3, 20), (3, 19), (1, 21)].map(check), [true; 4]);
    }
}
