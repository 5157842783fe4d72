//! Asks the leader for its access control settings, again whenever another node leads.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::api::query::Consistency;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::resolver::Acl;
use crate::Cluster;
use crate::tokens::cluster_rules::LeaderRules;

/// How often the settings are read again. A server changes them only by a restart.
const INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a failure.
const RETRY: Duration = Duration::from_millis(100);

/// Keeps `acl` informed of the leader's access control settings, until stopped. While the leader
/// is unknown or does not respond, the last known ones stay in effect.
pub async fn follow_leader(acl: Arc<Acl>, cluster: Cluster, stop: CancellationToken) {
    let mut status = cluster.subscribe();
    loop {
        let (leads, leader) = {
            let status = status.borrow_and_update();
            (status.ready, status.leader.clone())
        };

        let leader_rules = match (leads, &leader) {
            (true, _) => Some(LeaderRules::Own),
            (false, None) => None,
            // Once `acl` knows the settings of the leader, it refuses a token that the registry
            // lacks. So the registry must catch up before they are set for the first time.
            (false, Some(_)) if !acl.is_informed() && !has_caught_up(&cluster, &stop).await => None,
            (false, Some(_)) => match cluster.leader_access_rules().await {
                Ok(rules) => Some(LeaderRules::Are(rules)),
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    debug!(
                        error,
                        "reading the leader's access control settings failed; retrying"
                    );
                    None
                }
            },
        };
        if let Some(rules) = leader_rules {
            acl.set_leader_rules(rules);
        }

        tokio::select! {
            () = stop.cancelled() => return,
            changed = status.wait_for(|status| status.ready != leads || status.leader != leader) => {
                if changed.is_err() {
                    return;
                }
            }
            () = tokio::time::sleep(if leader_rules.is_some() { INTERVAL } else { RETRY }) => {}
        }
    }
}

async fn has_caught_up(cluster: &Cluster, stop: &CancellationToken) -> bool {
    matches!(
        stop.run_until_cancelled(cluster.query(Consistency::Leader))
            .await,
        Some(Ok(_))
    )
}
