//! Decides when the engine sends heartbeats, and when it may call an election.
//!
//! A leader without other members has no timer, and another leader wakes once per heartbeat. A
//! follower allows elections only when the lease of its leader is over, and looks at that moment
//! whether it is fit to lead.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::options::Options;
use crate::state::Engine;

/// The time before which this node calls no election, shared by clones.
#[derive(Clone)]
pub(crate) struct QuietUntil(Arc<Mutex<Instant>>);

impl QuietUntil {
    pub(crate) fn new(until: Instant) -> Self {
        Self(Arc::new(Mutex::new(until)))
    }

    /// Postpones elections until `time` has passed from now.
    pub(crate) fn extend(&self, time: Duration) {
        *self.0.lock() = Instant::now() + time;
    }
}

/// Sends the heartbeats of a leader and allows the elections of a follower, until the engine stops.
/// The node calls no election before `quiet` ends, or unless `may_lead` holds.
pub(crate) async fn run(
    engine: Engine,
    options: Arc<Options>,
    quiet: QuietUntil,
    may_lead: impl Fn() -> bool,
) {
    let mut server = engine.server_metrics();
    let mut next_heartbeat = Instant::now();
    loop {
        let (leads, alone) = {
            let server = server.borrow_and_update();
            (
                server.state == ServerState::Leader,
                server
                    .membership_config
                    .nodes()
                    .all(|(id, _)| *id == server.id),
            )
        };

        // A leader calls an election too, if the node that should take over does not.
        let now = Instant::now();
        let quiet_until = *quiet.0.lock();
        let may_elect = now >= quiet_until && may_lead();
        if engine.runtime_config().is_elect_enabled() != may_elect {
            engine.runtime_config().elect(may_elect);
        }

        if leads && !alone && now >= next_heartbeat {
            next_heartbeat = now + options.heartbeat;
            if engine.trigger().heartbeat().await.is_err() {
                return;
            }
        }

        // A leader without other members sleeps until its role or the membership changes.
        let wake_at = match (leads, now >= quiet_until) {
            (true, _) => next_heartbeat,
            (false, true) => now + options.election_max,
            (false, false) => quiet_until,
        };
        tokio::select! {
            changed = server.changed() => if changed.is_err() { return },
            () = sleep_until(wake_at), if !(leads && alone) => {}
        }
    }
}
