//! Records the metrics of a server that cannot be read from its current state: changes of its role,
//! its contact with the other servers, and their health.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::Cluster;
use callboard_consensus::Role;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::Telemetry;

/// How often the leader looks at the other servers, as often as Consul's autopilot.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// Records the metrics of Raft elections and, on the leader, of the servers' health, until `stop`
/// is cancelled.
pub async fn follow(telemetry: Arc<Telemetry>, cluster: Cluster, stop: CancellationToken) {
    let metrics = &telemetry.server;
    let mut status = cluster.subscribe();
    let mut role = Role::default();
    let mut ticks = tokio::time::interval(LOOK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        tokio::select! {
            changed = async { status.wait_for(|status| status.role != role).await.map(|status| status.role) } => {
                let Ok(now) = changed else { return };
                role = now;
                // These are shown as counters, so the recorded duration does not matter.
                match role {
                    Role::Leader => metrics.elections_won.record_millis(0.0),
                    Role::Candidate => metrics.candidacies.record_millis(0.0),
                    Role::Learner | Role::Follower | Role::Stopped => {}
                }
            }
            _ = ticks.tick() => {
                // Only the leader knows the health of the servers. On others, the gauges vanish.
                let health = if cluster.is_leader() { cluster.health().await.ok() } else { None };
                let silences = health
                    .iter()
                    .flat_map(|health| &health.servers)
                    .filter(|server| !server.server.leader);
                for silence in silences.filter_map(|server| server.last_contact) {
                    metrics.last_contact.record_millis(silence.as_secs_f64() * 1000.0);
                }
                *metrics.health.lock() =
                    health.as_ref().map(|health| (health.is_healthy(), health.tolerance()));
            }
            () = stop.cancelled() => return,
        }
    }
}
