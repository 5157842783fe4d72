//! Tells the other members when no server responds to this client agent, although gossip finds some
//! up. A wrong certificate or a closed port does that, and gossip alone shows such an agent as
//! alive.

use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use crate::gossip::Gossip;

/// How long the servers must fail. Gossip needs about as long to find a dead one down.
const CUT_OFF_AFTER: Duration = Duration::from_secs(5);

/// Whether this agent reaches the servers that are up.
#[derive(Default)]
pub(super) struct Reach {
    failing_since: Option<Instant>,
    /// What the other members were told.
    is_cut_off: bool,
}

impl Reach {
    /// Records the result of a request: the reason, if it failed at a server that is up.
    pub(super) async fn record(&mut self, failure: Option<&String>, gossip: &Gossip) {
        self.failing_since = failure.map(|_| self.failing_since.unwrap_or_else(Instant::now));

        let is_cut_off = self
            .failing_since
            .is_some_and(|since| since.elapsed() >= CUT_OFF_AFTER);
        if is_cut_off == self.is_cut_off {
            return;
        }

        if is_cut_off {
            warn!(
                reason = failure,
                "the servers are up, but none responds to this client agent; retrying"
            );
        }
        self.is_cut_off = is_cut_off;
        gossip.announce(|stated| stated.cut_off = is_cut_off).await;
    }
}
