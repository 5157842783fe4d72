//! The endpoints at which a service accepts mutual TLS, joined from two watches.
//!
//! `/v1/health/connect` lists proxies and native instances. A program may also accept mutual TLS
//! without registering as native, so such instances are taken from `/v1/health/service`. One that
//! turns out to have no certificate fails the handshake, and gets none of the caller's data.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use super::handle::WatchHandle;
use super::service_loop::publish;
use super::service_state::{Origin, ServiceState};
use crate::balance::SnapshotSource as _;
use crate::endpoint::{Endpoint, Health, Proxied};
use crate::net::Tasks;
use crate::snapshot::Snapshot;

/// How long the first snapshot waits for the second watch, whose cache file may be missing.
const BOTH_WAIT: Duration = Duration::from_millis(250);
/// How often the age and the errors of the two watches are copied.
pub(super) const FRESHNESS_EVERY: Duration = Duration::from_secs(1);

/// Which endpoints of a service are meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Listing {
    /// Its instances.
    Plain,
    /// Those that accept mutual TLS.
    Mesh,
}

/// Maintains the list of a service's endpoints that accept mutual TLS, by merging two watches into
/// `joined`. Runs until the future is dropped.
///
/// `connect` watches `/v1/health/connect`, which lists sidecar proxies and native instances.
/// `plain` watches `/v1/health/service`, for instances that accept mutual TLS without declaring it.
///
/// Each round publishes the merged list if a watch has a new snapshot and [`can_merge`] allows it.
/// It then copies the age and the errors of the watches, and waits for a change.
pub(crate) async fn join(
    joined: Arc<ServiceState>,
    plain: Arc<WatchHandle>,
    connect: WatchHandle,
    tasks: Tasks,
) {
    let plain = &plain.shared;
    let connect = &connect.shared;
    let mut plain_changes = plain.snapshot.subscribe();
    let mut connect_changes = connect.snapshot.subscribe();

    let mut published_generations = [0, 0];
    let mut has_waited = false;
    loop {
        let instances = plain.newest();
        let declared = connect.newest();
        joined.set_hidden_by(plain.hidden_by().or(connect.hidden_by()));

        let generations = [instances.generation(), declared.generation()];
        if can_merge(plain, &instances, &declared, has_waited)
            && generations != published_generations
        {
            published_generations = generations;
            let old = joined.newest();
            let index = instances.index().max(declared.index());
            let new = old.next(endpoints(&instances, &declared), index);
            let origin = if is_loaded(&declared) {
                connect.origin()
            } else {
                plain.origin()
            };
            publish(&joined, &tasks, &old, new, origin).await;
        }

        // The age and the last error of a watch change without a new snapshot, so the loop also
        // wakes up periodically to copy them.
        joined.copy_freshness(connect, plain);
        let pause = if has_waited {
            FRESHNESS_EVERY
        } else {
            BOTH_WAIT
        };
        // `changed` cannot fail, because this function holds both watches.
        tokio::select! {
            _ = plain_changes.changed() => {}
            _ = connect_changes.changed() => {}
            () = tokio::time::sleep(pause) => has_waited = true,
        }
    }
}

/// Returns whether the two watches know enough for a merged list. `instances` is the snapshot of
/// `plain`, and `declared` that of `/v1/health/connect`.
///
/// One list alone counts only once the other has had [`BOTH_WAIT`] to arrive (`has_waited`).
fn can_merge(
    plain: &ServiceState,
    instances: &Snapshot,
    declared: &Snapshot,
    has_waited: bool,
) -> bool {
    match (is_loaded(instances), is_loaded(declared)) {
        (true, true) => true,
        (false, false) => false,
        // An empty `declared` does not mean that there is no endpoint: all instances are tried
        // then, and they are not known yet.
        (false, true) => has_waited && !declared.members().is_empty(),
        // Without `declared`, trust only statically configured instances. Others may be behind a
        // proxy, and must not be called directly.
        (true, false) => has_waited && plain.origin() == Origin::Static,
    }
}

/// Returns false for the empty snapshot that a watch has until its first list arrives.
fn is_loaded(snapshot: &Snapshot) -> bool {
    snapshot.generation() > 0
}

/// Returns the proxies of a service, followed by its instances that are called directly.
/// `declared` is the list of `/v1/health/connect`.
fn endpoints(instances: &Snapshot, declared: &Snapshot) -> Vec<Endpoint> {
    // A native instance is in both lists. It is taken from `instances`, because only those rows
    // have slots.
    let proxies =
        endpoints_of(declared).filter(|row| instances.find(row.id(), row.node()).is_none());

    let proxied: HashSet<_> = endpoints_of(declared)
        .filter_map(|proxy| Some((proxy.node(), proxy.proxied.as_deref()?.clone())))
        .collect();
    let direct = endpoints_of(instances).filter(|instance| {
        // Without any declared endpoint, all instances are tried.
        if declared.members().is_empty() {
            return true;
        }
        let is_native = declared.find(instance.id(), instance.node()).is_some();
        // Only the SDK registers a start time. Its program may use `Mesh::accept` on any port.
        let is_of_sdk = instance.started().is_some();
        is_native || (is_of_sdk && !has_proxy(instance, &proxied))
    });

    let proxies = proxies.map(|proxy| with_maintenance_of_instance(proxy, instances));
    proxies.chain(direct.cloned()).collect()
}

/// Copies a proxy. The maintenance of its instance shows in its own row only as a critical check.
fn with_maintenance_of_instance(proxy: &Endpoint, instances: &Snapshot) -> Endpoint {
    let mut proxy = proxy.clone();
    if proxy.health() == Health::Critical
        && let Some(Proxied::Id(id)) = proxy.proxied.as_deref()
        && let Some(instance) = instances.find(id, proxy.node())
    {
        proxy.is_in_maintenance |= instance.endpoint().is_in_maintenance;
    }
    proxy
}

fn endpoints_of(snapshot: &Snapshot) -> impl Iterator<Item = &Endpoint> {
    snapshot.members().iter().map(|member| member.endpoint())
}

/// Returns whether a proxy on the node of an instance forwards to it. `proxied` has the node and
/// the destination of every proxy.
fn has_proxy(instance: &Endpoint, proxied: &HashSet<(&str, Proxied)>) -> bool {
    let destinations = [
        Proxied::Id(instance.id().to_owned()),
        Proxied::Port(instance.port().into()),
        Proxied::Any,
    ];
    destinations
        .into_iter()
        .any(|destination| proxied.contains(&(instance.node(), destination)))
}
