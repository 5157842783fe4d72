//! Logs instances that are ejected, and those that are called again.
//!
//! The SDK ejects on the path of a request; this looks at the result a few times per second. Run by
//! `server`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use callboard::endpoint::EndpointKey;

use super::directory::Directory;

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Runs until it is dropped.
pub(crate) async fn run(directory: Arc<Directory>) {
    let mut ejected: HashMap<(String, Arc<str>, EndpointKey), String> = HashMap::new();
    let mut looks = tokio::time::interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let mut still = HashMap::new();
        for upstream in directory.upstreams() {
            let targets = upstream.targets();
            if !targets
                .snapshots()
                .any(|snapshot| snapshot.ejections().any())
            {
                continue;
            }
            for (target, snapshot, member) in targets.members() {
                if !member
                    .stats()
                    .is_ejected(snapshot.ejections().clock().coarse())
                {
                    continue;
                }
                let stats = member.stats();
                let endpoint = member.endpoint();
                let key = (
                    upstream.label.clone(),
                    Arc::clone(&target.service),
                    stats.key(),
                );
                if !ejected.contains_key(&key) {
                    tracing::warn!(
                        service = upstream.label,
                        instance = endpoint.id(),
                        address = endpoint.authority(),
                        failures_in_row = stats.failures_in_row(),
                        "instance ejected after failed calls"
                    );
                }
                still.insert(key, endpoint.id().to_owned());
            }
        }
        for ((service, ..), instance) in ejected.iter().filter(|(key, _)| !still.contains_key(*key))
        {
            tracing::info!(service, instance, "instance no longer ejected");
        }
        ejected = still;
    }
}
