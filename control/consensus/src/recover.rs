//! Recovers a cluster that permanently lost its majority, by replacing the members in the data
//! directory of a server that still has the log.
//!
//! Without a majority, nothing tells which of the last log entries were acknowledged, so all of
//! them count. The result is a checkpoint of the whole state with the new members, as if a leader
//! had sent it. The survivors then elect a leader in a new `era`, and those with another history
//! take the leader's (`fork`).

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::storage::RaftLogStorage as _;
use openraft::{LogIdOptionExt as _, RaftSnapshotBuilder as _};

use crate::era;
use crate::error::Error;
use crate::machine::Machine;
use crate::options::Options;
use crate::raft::{Raft, nodes};
use crate::start::{Storage, catch_up, open, replay_to};
use crate::status::Peer;
use crate::types::{Membership, Vote};

impl Raft {
    /// Replaces the members of the cluster in a data directory that no process uses. `choose`
    /// receives the identity of this node and the current members, and returns the new voters,
    /// which this function returns too. Do this in the directories of all new voters, with the
    /// same result, before any of them starts.
    ///
    /// # Errors
    /// [`Error::Recovery`] with the reason of `choose`, or when the directory belongs to no
    /// cluster; errors of [`Raft::start`]. The directory then has its old members.
    pub async fn recover(
        options: Options,
        machine: impl Machine,
        choose: impl FnOnce(u64, &[Peer]) -> Result<Vec<Peer>, String> + Send,
    ) -> Result<Vec<Peer>, Error> {
        if options.data_dir.is_none() && options.folder.is_none() {
            return Err(Error::Recovery {
                reason: "there is not a data directory".to_owned(),
            });
        }
        let opened = open(Arc::new(options.clone()), Box::new(machine)).await?;
        let log = opened.log.clone();
        let recovered = rewrite(opened, &options, choose).await;
        log.close().await;
        recovered
    }
}

/// Gives a stopped server the voters that `choose` picks, to recover a cluster that has lost its
/// majority. Applies the whole log, and replaces it with a checkpoint that names those voters.
///
/// `choose` gets this node's id and the last known members. Returns the chosen voters.
async fn rewrite(
    opened: Storage,
    options: &Options,
    choose: impl FnOnce(u64, &[Peer]) -> Result<Vec<Peer>, String> + Send,
) -> Result<Vec<Peer>, Error> {
    let Storage {
        dir,
        node_id,
        mut log,
        mut state,
        ..
    } = opened;

    // Any entry may have been acknowledged, so those after the committed position count too.
    catch_up(&log, &mut state, dir.as_ref(), options).await?;
    replay_to(&log, &mut state, dir.as_ref(), log.last().next_index()).await?;

    let known: Vec<Peer> = state
        .membership()
        .nodes()
        .map(|(id, node)| Peer {
            id: *id,
            address: node.addr.clone(),
        })
        .collect();
    let Some(last) = state.last().filter(|_| !known.is_empty()) else {
        return Err(Error::Recovery {
            reason: "the data directory belongs to no cluster".to_owned(),
        });
    };

    let voters = choose(node_id, &known).map_err(|reason| Error::Recovery { reason })?;
    let ids: BTreeSet<u64> = voters.iter().map(|voter| voter.id).collect();
    let membership = openraft::Membership::new(vec![ids], nodes(&voters));
    let membership = membership.map_err(|error| Error::Recovery {
        reason: error.to_string(),
    })?;

    // The checkpoint is durable before the log is purged.
    let mut builder = state.freeze_as(Membership::new(Some(last), membership));
    builder
        .build_snapshot()
        .await
        .map_err(Error::WriteCheckpoint)?;

    // An era is the large range of terms between two recoveries. The first term of the next one
    // outranks every election that this server may have missed.
    let term = log
        .vote()
        .map_or(0, |vote| vote.leader_id.term)
        .max(last.leader_id.term);
    log.save_vote(&Vote::new(era::next(term), node_id))
        .await
        .map_err(Error::WriteCheckpoint)?;
    log.save_committed(Some(last))
        .await
        .map_err(Error::WriteCheckpoint)?;
    log.purge(last).await.map_err(Error::WriteCheckpoint)?;
    // This log is the history from here on, even if it was damaged, so the node may vote.
    log.repaired(voters.iter().any(|voter| voter.id != node_id))
        .await
        .map_err(Error::WriteCheckpoint)?;
    Ok(voters)
}
