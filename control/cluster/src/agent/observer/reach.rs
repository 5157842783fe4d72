//! Tells the other members when no server responds to this client agent, although gossip finds some
//! up. A wrong certificate or a closed port does that, and gossip alone shows such an agent as
//! alive.

use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use crate::gossip::obstacle::Obstacle;
use crate::handle::Cluster;

/// How long the servers must fail. Gossip needs about as long to find a dead one down.
const CUT_OFF_AFTER: Duration = Duration::from_secs(5);
/// How often the log repeats the cause.
const REPEAT: Duration = Duration::from_secs(10);

/// Whether this agent reaches the servers that are up.
#[derive(Default)]
pub(super) struct Reach {
    failing_since: Option<Instant>,
    /// What an error has shown. Most errors after a refused certificate only say that the connection
    /// has ended.
    obstacle: Option<Obstacle>,
    logged: Option<Instant>,
    /// What the other members were told.
    is_cut_off: bool,
}

impl Reach {
    /// Records the result of a request: the reason, if it failed at a server that is up.
    pub(super) async fn record(&mut self, failure: Option<&String>, cluster: &Cluster) {
        self.failing_since = failure.map(|_| self.failing_since.unwrap_or_else(Instant::now));
        self.obstacle =
            failure.and_then(|reason| Obstacle::of_error(reason).or(self.obstacle.take()));

        let is_cut_off = self
            .failing_since
            .is_some_and(|since| since.elapsed() >= CUT_OFF_AFTER);
        if is_cut_off && self.logged.is_none_or(|at| at.elapsed() >= REPEAT) {
            self.log(failure, cluster);
        }

        if is_cut_off != self.is_cut_off {
            self.is_cut_off = is_cut_off;
            let gossip = &cluster.gossip;
            gossip.announce(|stated| stated.cut_off = is_cut_off).await;
        }
    }

    fn log(&mut self, reason: Option<&String>, cluster: &Cluster) {
        let stated = Obstacle::stated(&cluster.gossip, &cluster.members(), cluster.node_id());
        let obstacle = stated.or(self.obstacle.take());
        let obstacle = obstacle.as_ref();
        warn!(
            cause = obstacle.map(|obstacle| &obstacle.cause),
            remedy = obstacle.map_or(Obstacle::UNKNOWN_REMEDY, |obstacle| obstacle.remedy),
            reason,
            "the servers are up, but none responds to this client agent; retrying"
        );
        self.logged = Some(Instant::now());
    }
}
