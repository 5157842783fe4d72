//! The endpoints at which a service accepts mutual TLS, joined from two watches.
//!
//! `/v1/health/connect` lists proxies and native instances. Servers of earlier releases accept
//! mutual TLS without being registered as native, so they are taken from `/v1/health/service`. An
//! instance that turns out to have no certificate fails the handshake, and gets none of the
//! caller's data.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use super::handle::WatchHandle;
use super::service_loop::publish;
use super::service_state::{Origin, ServiceState};
use crate::catalog::Snapshot;
use crate::endpoint::{Endpoint, Proxied};
use crate::net::Tasks;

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

/// Publishes the joined endpoints until it is dropped.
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
    let mut published = [0, 0];
    let mut is_late = false;
    loop {
        let instances = plain.newest();
        let declared = connect.newest();
        let generations = [instances.generation(), declared.generation()];
        let is_known = match generations {
            [0, 0] => false,
            [0, _] => is_late && !declared.members().is_empty(),
            // Instances from any other source may be behind proxies.
            [_, 0] => is_late && plain.origin() == Origin::Static,
            _ => true,
        };
        if is_known && generations != published {
            published = generations;
            let old = joined.newest();
            let new = old.next(
                endpoints(&instances, &declared),
                instances.index().max(declared.index()),
            );
            let origin = if declared.generation() == 0 {
                plain.origin()
            } else {
                connect.origin()
            };
            publish(&joined, &tasks, &old, new, origin).await;
        }
        joined.copy_freshness(connect, plain);
        // The handles keep both channels open.
        tokio::select! {
            _ = plain_changes.changed() => {}
            _ = connect_changes.changed() => {}
            () = tokio::time::sleep(if is_late { FRESHNESS_EVERY } else { BOTH_WAIT }) => is_late = true,
        }
    }
}

fn endpoints(instances: &Snapshot, declared: &Snapshot) -> Vec<Endpoint> {
    let listed = || declared.members().iter().map(|member| member.endpoint());
    let proxied: HashSet<_> = listed()
        .filter_map(|it| Some((it.node(), it.proxied.as_deref()?.clone())))
        .collect();
    let has_proxy = |instance: &Endpoint| {
        let names = [
            Proxied::Id(instance.id().to_owned()),
            Proxied::Port(instance.port().into()),
            Proxied::Any,
        ];
        names
            .into_iter()
            .any(|name| proxied.contains(&(instance.node(), name)))
    };
    // Only the rows of instances have slots, so they stand for the native ones. The SDK registers a
    // start time.
    let direct = instances
        .members()
        .iter()
        .map(|member| member.endpoint())
        .filter(|it| {
            declared.members().is_empty()
                || declared.find(it.id(), it.node()).is_some()
                || (it.started().is_some() && !has_proxy(it))
        });
    listed()
        .filter(|it| instances.find(it.id(), it.node()).is_none())
        .chain(direct)
        .cloned()
        .collect()
}
