//! The endpoints of a service at a named port, derived from the watch of the service.
//!
//! All ports share one query and one cache file. Each has its own statistics, so a failing port
//! ejects no other.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::handle::WatchHandle;
use super::mesh_endpoints::FRESHNESS_EVERY;
use super::service_loop::publish;
use super::service_state::ServiceState;
use crate::net::Tasks;

/// Publishes the instances that have the port, until it is dropped.
pub(crate) async fn follow(
    derived: Arc<ServiceState>,
    service: Arc<WatchHandle>,
    port: String,
    tasks: Tasks,
) {
    let service = &service.shared;
    let mut changes = service.snapshot.subscribe();

    let mut published = 0;
    loop {
        let instances = service.newest();
        if instances.generation() != published {
            published = instances.generation();
            let endpoints: Vec<_> = instances
                .members()
                .iter()
                .filter_map(|member| member.endpoint().at_port(&port))
                .collect();
            let without_port = instances.members().len() - endpoints.len();
            derived.without_port.store(without_port, Relaxed);

            let old = derived.newest();
            let new = old.next(endpoints, instances.index());
            publish(&derived, &tasks, &old, new, service.origin()).await;
        }

        // The age and the error change without a new snapshot, so they are copied at intervals too.
        derived.copy_freshness(service, service);
        // The handle keeps the channel open.
        let _ = tokio::time::timeout(FRESHNESS_EVERY, changes.changed()).await;
    }
}
