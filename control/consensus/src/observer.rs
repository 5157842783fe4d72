//! A node that keeps no log. Members of the cluster tell it which node leads, and which entries
//! they have applied.
//!
//! It uses the same handle type as any other node: it reports that it does not lead, and its status
//! is what it was told.

use std::path::Path;
use std::sync::Arc;

use crate::data_dir::DataDir;
use crate::error::Error;
use crate::machine::{Machine, Nothing};
use crate::options::{Bootstrap, Options};
use crate::raft::Raft;
use crate::start::{Part, config, open, open_memory, replay, run};
use crate::status::{Peer, Role, Status};

impl Raft {
    /// Starts an observer: a node that keeps no log, and is told its status by members of the
    /// cluster.
    ///
    /// If the data directory has a log from an earlier run, it is replayed into `machine`, and its
    /// members are the voters of the first status. That log stays until [`Self::delete_log`].
    ///
    /// # Errors
    /// As [`Raft::start`].
    pub async fn observe(options: Options, machine: impl Machine) -> Result<Raft, Error> {
        let mut known_members = Vec::new();
        let mut options = Options {
            bootstrap: Bootstrap::Wait,
            ..options
        };

        // `dir` keeps the data directory locked. Its path is taken out of the options, so that the
        // engine runs in memory.
        let mut dir = None;
        if let Some(path) = options.data_dir.take() {
            if DataDir::has_log(&path) {
                let earlier = Options {
                    node_id: None,
                    data_dir: Some(path),
                    ..options.clone()
                };
                let mut opened = open(Arc::new(earlier), Box::new(machine)).await?;
                // The log is closed after a failed replay too, before the directory is unlocked.
                let replayed = replay(&opened.log, &mut opened.state, opened.dir.as_ref()).await;
                opened.log.close().await;
                replayed?;

                // The old log names the members known so far, and the node keeps its identity.
                let nodes = opened.state.membership().nodes();
                known_members = nodes
                    .map(|(id, node)| Peer {
                        id: *id,
                        address: node.addr.clone(),
                    })
                    .collect();
                options.node_id = Some(opened.node_id);
                dir = opened.dir;
            } else {
                dir = Some(DataDir::open(&path)?);
            }
        }

        // An idle engine without a state stands behind the handle, and refuses what needs a leader.
        let config = config(&options)?;
        let options = Arc::new(options);
        let mut opened = open_memory(&options, Box::new(Nothing));
        opened.dir = dir;
        let raft = run(opened, options, Arc::new(config), None, Part::Observer).await?;

        if !known_members.is_empty() {
            raft.observed(Status {
                voters: known_members,
                ..raft.status()
            });
        }
        Ok(raft)
    }

    /// On a node that keeps no log: replaces its status with a member's report. No effect on other
    /// nodes, or after a stop.
    pub fn observed(&self, status: Status) {
        if let Some(observer) = &self.shared.observer
            && observer.status.borrow().role != Role::Stopped
        {
            observer.publish(Status {
                node_id: self.node_id(),
                ..status
            });
        }
    }

    /// Whether a data directory contains a log.
    #[must_use]
    pub fn has_log(data_dir: Option<&Path>) -> bool {
        data_dir.is_some_and(DataDir::has_log)
    }

    /// Whether this node keeps no log.
    #[must_use]
    pub fn is_observer(&self) -> bool {
        self.shared.observer.is_some()
    }

    /// Deletes the log that remains from before the node became an observer.
    ///
    /// # Errors
    /// When a file cannot be deleted, or this node keeps a log.
    pub fn delete_log(&self) -> std::io::Result<()> {
        match (&*self.shared.dir.lock(), self.is_observer()) {
            (_, false) => Err(std::io::Error::other("this node needs its log")),
            (None, true) => Ok(()),
            (Some(dir), true) => dir.delete_log(),
        }
    }
}
