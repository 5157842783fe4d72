//! The settings of one node's part in the replicated log, with the reason for each default.
//!
//! Plain values, built by the control node's server from its configuration.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::folder::Folder;
use crate::status::Peer;

/// What to do when the data directory holds no log yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Bootstrap {
    /// Start a cluster of one, which others may join later.
    Alone,
    /// Start a cluster with these voters, this node among them. Every one of them must be started
    /// with the same list.
    Together(Vec<Peer>),
    /// Wait to be added by the leader of an existing cluster.
    Wait,
}

/// The settings of one node.
#[derive(Debug, Clone)]
pub struct Options {
    /// The directory of the log and the checkpoints. `None` keeps everything in memory, where it
    /// is lost when the process ends.
    pub data_dir: Option<PathBuf>,
    /// Files in place of those in `data_dir`, for a simulation.
    pub folder: Option<Arc<dyn Folder>>,
    /// The length from which the log continues in a new file. Space is freed by whole files, and
    /// deleting one of 8 MiB delays a write by a few milliseconds.
    pub segment_bytes: u64,
    /// This node's identity. `None` uses the one stored in the data directory, or generates a
    /// random one and stores it. A given identity that differs from the stored one is refused.
    pub node_id: Option<u64>,
    /// The address at which other nodes reach this one. Passed to the transport; this node never
    /// connects to it.
    pub address: String,
    /// What to do when there is no log yet.
    pub bootstrap: Bootstrap,
    /// Number of log entries after which a checkpoint is due. 8192 entries replay in well under
    /// 100 ms at a restart (about 5 µs each). See [`Options::checkpoint_due`] for the effect
    /// of a large state.
    pub checkpoint_every: u64,
    /// Interval of the leader's heartbeats: four per lease. They are most of what an idle cluster
    /// costs.
    pub heartbeat: Duration,
    /// The shortest time without a heartbeat after which a follower calls an election. Failover
    /// takes two to three times this: 0.8 s with the default on a local network.
    pub election_min: Duration,
    /// The maximum election timeout. Each follower draws a random value between the two, so that
    /// elections seldom collide.
    pub election_max: Duration,
    /// The maximum length of an entry, in bytes.
    pub entry_max: usize,
    /// The maximum number of proposals that may wait at once; further ones are refused as busy.
    pub proposals_max: usize,
    /// The maximum number of bytes of proposals that may wait at once; further ones are refused as
    /// busy.
    pub proposal_bytes_max: usize,
    /// How long a proposal may wait for a new leader that is still collecting its first
    /// acknowledgements.
    pub settle_max: Duration,
    /// How many of the newest log entries stay in memory, so that followers are served without
    /// reading the disk.
    pub tail_entries_max: usize,
    /// How many bytes of the newest log entries stay in memory.
    pub tail_bytes_max: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            data_dir: None,
            folder: None,
            segment_bytes: 8 << 20,
            node_id: None,
            address: String::new(),
            bootstrap: Bootstrap::Alone,
            checkpoint_every: 8192,
            heartbeat: Duration::from_millis(125),
            election_min: Duration::from_millis(250),
            election_max: Duration::from_millis(500),
            entry_max: 4 << 20,
            proposals_max: 16_384,
            proposal_bytes_max: 64 << 20,
            settle_max: Duration::from_secs(1),
            tail_entries_max: 2048,
            tail_bytes_max: 2 << 20,
        }
    }
}

/// A checkpoint is due after this many times `checkpoint_every` entries, whatever its size.
const STRETCH_MAX: u64 = 16;
/// A checkpoint of a small state is due after this many segments of log.
const CHECKPOINT_SEGMENTS: u64 = 2;

impl Options {
    /// The settings for a slow network. Heartbeats keep their interval, because they also show
    /// whether a member is healthy.
    #[must_use]
    pub fn with_timeouts_times(self, factor: u32) -> Self {
        Self {
            election_min: self.election_min * factor,
            election_max: self.election_max * factor,
            ..self
        }
    }

    /// Returns whether a checkpoint is due, given the entries and bytes applied since the last one
    /// and the length of that one.
    ///
    /// The entry count bounds the replay time. The byte rule bounds disk writes: a state that is
    /// much larger than the log written since is not rewritten, so checkpoints at most double
    /// the written bytes. From 16 times the entry count on, replay time takes precedence. Long
    /// entries make a checkpoint due before their count does.
    #[must_use]
    pub fn checkpoint_due(&self, entries: u64, log_bytes: u64, last_bytes: u64) -> bool {
        let every = self.checkpoint_every.max(1);
        log_bytes >= self.log_bytes_max(last_bytes)
            || entries >= every
                && (log_bytes >= last_bytes || entries >= every.saturating_mul(STRETCH_MAX))
    }

    /// The bytes of entries after which a checkpoint is due, given the length of the last one.
    pub(crate) fn log_bytes_max(&self, last_bytes: u64) -> u64 {
        self.segment_bytes
            .saturating_mul(CHECKPOINT_SEGMENTS)
            .max(last_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_is_due_by_count_unless_the_state_outweighs_the_log() {
        let options = Options {
            checkpoint_every: 100,
            ..Options::default()
        };
        assert!(!options.checkpoint_due(99, 1 << 20, 0));
        assert!(options.checkpoint_due(100, 50, 0));
        assert!(options.checkpoint_due(100, 50, 50));
        assert!(!options.checkpoint_due(100, 50, 51));
        assert!(!options.checkpoint_due(1599, 50, 51));
        assert!(options.checkpoint_due(1600, 50, 51));
    }

    #[test]
    fn a_checkpoint_is_due_by_bytes_unless_the_state_outweighs_the_log() {
        let options = Options::default();
        assert!(options.checkpoint_due(10, 16 << 20, 0));
        assert!(!options.checkpoint_due(10, 1000 << 20, 1 << 30));
        assert!(options.checkpoint_due(10, 1 << 30, 1 << 30));
    }
}
