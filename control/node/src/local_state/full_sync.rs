//! When an agent looks for entries of its node that it does not know. Pure.
//!
//! The times are Consul's: at the start, soon after a server appeared, and about every minute,
//! which becomes longer with the size of the cluster, so that the load of the leader does not grow
//! as fast.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The mean interval in a cluster of up to [`SCALE_FROM`] nodes.
const INTERVAL: Duration = Duration::from_secs(60);
/// The number of nodes above which the interval grows.
const SCALE_FROM: usize = 128;
/// The longest wait after a server appeared, so that the agents do not all ask it at once.
const APPEARED_MAX: Duration = Duration::from_secs(3);
/// The wait after a failure.
const FAILED: Duration = Duration::from_secs(5);

/// The next full sync.
#[derive(Debug)]
pub(super) struct FullSync {
    due: Instant,
    /// The servers that are up.
    servers: BTreeSet<u64>,
}

impl FullSync {
    /// The first full sync is due at once.
    pub(super) fn new(now: Instant) -> FullSync {
        FullSync {
            due: now,
            servers: BTreeSet::new(),
        }
    }

    pub(super) fn due(&self) -> Instant {
        self.due
    }

    /// Records the servers that are up. `random` is between 0 and 1, here and below.
    pub(super) fn see_servers(&mut self, up: BTreeSet<u64>, now: Instant, random: f64) {
        if !up.is_subset(&self.servers) {
            self.due = self.due.min(now + APPEARED_MAX.mul_f64(random));
        }
        self.servers = up;
    }

    /// Records a completed full sync in a cluster of `nodes`.
    pub(super) fn done(&mut self, nodes: usize, now: Instant, random: f64) {
        let scale = if nodes > SCALE_FROM {
            nodes.next_power_of_two().ilog2() - SCALE_FROM.ilog2() + 1
        } else {
            1
        };
        self.due = now + (INTERVAL * scale).mul_f64(0.75 + random / 2.0);
    }

    /// Records a full sync that the leader did not complete.
    pub(super) fn failed(&mut self, now: Instant) {
        self.due = now + FAILED;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_the_start_each_new_server_and_a_minute_that_grows_with_the_cluster() {
        let now = Instant::now();
        let mut sync = FullSync::new(now);
        assert_eq!(sync.due(), now);
        for (nodes, minutes) in [(1, 1), (128, 1), (129, 2), (256, 2), (257, 3), (5000, 7)] {
            for (random, share) in [(0.0, 0.75), (1.0, 1.25)] {
                sync.done(nodes, now, random);
                assert_eq!(
                    sync.due(),
                    now + (INTERVAL * minutes).mul_f64(share),
                    "{nodes} nodes"
                );
            }
        }
        let servers = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<_>>();
        sync.see_servers(servers(&[1, 2]), now, 1.0);
        assert_eq!(sync.due(), now + APPEARED_MAX);
        sync.done(3, now, 0.5);
        sync.see_servers(servers(&[2]), now, 0.0);
        assert_eq!(sync.due(), now + INTERVAL, "a server failed");
        sync.see_servers(servers(&[1, 2]), now, 0.5);
        assert_eq!(sync.due(), now + APPEARED_MAX / 2, "it returned");
    }
}
