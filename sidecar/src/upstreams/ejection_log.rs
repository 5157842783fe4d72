//! Logs instances that are ejected, and those that are called again.
//!
//! The SDK ejects on the path of a request; this looks at the result a few times per second. Run by
//! `server`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use callboard::balance::EndpointKey;
use callboard::internal::SnapshotExt as _;

use super::directory::Directory;
use super::upstream::Upstream;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// An instance as one upstream calls it.
#[derive(PartialEq, Eq, Hash)]
struct InstanceKey {
    upstream_label: String,
    /// It differs from the upstream's service after a redirect or a failover.
    service: Arc<str>,
    endpoint: EndpointKey,
}

/// The ejected instances, with their ids.
type Ejected = HashMap<InstanceKey, String>;

/// Logs each change of the ejected instances, until it is dropped.
pub(crate) async fn run(directory: Arc<Directory>) {
    let mut previous = Ejected::new();
    let mut interval = tokio::time::interval(CHECK_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        interval.tick().await;
        let mut current = Ejected::new();
        for upstream in directory.upstreams() {
            collect_ejected(&upstream, &previous, &mut current);
        }

        for (key, instance) in &previous {
            if !current.contains_key(key) {
                let service = &key.upstream_label;
                tracing::info!(service, instance, "instance no longer ejected");
            }
        }
        previous = current;
    }
}

/// Logs the instances of an upstream that the balancer has ejected since the last poll. `previous`
/// has the instances that were ejected at that poll; those that are ejected now are added to
/// `current`.
fn collect_ejected(upstream: &Upstream, previous: &Ejected, current: &mut Ejected) {
    // The targets are the services that the routing rules lead to. Usually none has an ejected
    // instance, and then the loop over all instances can be skipped.
    let targets = upstream.targets();
    let has_ejections = targets
        .snapshots()
        .any(|snapshot| snapshot.ejections().any());
    if !has_ejections {
        return;
    }

    for (target, snapshot, member) in targets.members() {
        let stats = member.stats();
        if !stats.is_ejected(snapshot.ejections().clock().coarse()) {
            continue;
        }

        let endpoint = member.endpoint();
        let key = InstanceKey {
            upstream_label: upstream.label.clone(),
            service: Arc::clone(&target.service),
            endpoint: stats.key(),
        };
        if !previous.contains_key(&key) {
            // An outlier may have had no failure, but slow or rejected calls.
            let failures_in_row = stats.failures_in_row();
            let reason = match failures_in_row {
                0 => "because it does worse than the others",
                _ => "after failed calls",
            };
            tracing::warn!(
                service = upstream.label,
                instance = endpoint.id(),
                address = endpoint.authority(),
                failures_in_row,
                "instance ejected {reason}"
            );
        }
        current.insert(key, endpoint.id().to_owned());
    }
}
