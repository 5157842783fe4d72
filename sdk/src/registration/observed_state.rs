//! The registration as the registry publishes it, read from the client's watch of the service, if
//! there is one.
//!
//! Only compares; the [`super::ReconcilePlan`] decides what follows. A difference is a reason to
//! query the server, not yet to register again, because a watch may lag.

use std::sync::{Arc, Weak};
use std::time::Duration;

use callboard_proto::api::agent::ServiceRequest;
use tokio::sync::watch;

use crate::endpoint::{Endpoint, Health};
use crate::snapshot::Snapshot;
use crate::watch::ServiceState;

/// Finds the client's watch of the registered service, if there is one at the moment.
pub(crate) type FindWatch = Box<dyn Fn() -> Option<Arc<ServiceState>> + Send + Sync>;

/// Reads the watch of the registered service.
pub(super) struct ObservedState {
    find: FindWatch,
    node: Option<String>,
    // How long a watch may be without a confirmation and still be trusted.
    silence_max: Duration,
    seen: Option<(Weak<ServiceState>, watch::Receiver<Arc<Snapshot>>)>,
}

impl ObservedState {
    pub(super) fn new(find: FindWatch, node: Option<String>, silence_max: Duration) -> Self {
        Self {
            find,
            node,
            silence_max,
            seen: None,
        }
    }

    /// Waits for a new snapshot of the watch; forever while there is no watch.
    pub(super) async fn changed(&mut self) {
        self.attach();
        if let Some((_, receiver)) = &mut self.seen
            && receiver.changed().await.is_ok()
        {
            return;
        }
        self.seen = None;
        std::future::pending::<()>().await;
    }

    /// Subscribes to the client's watch, unless the one that was found earlier still exists.
    fn attach(&mut self) {
        if let Some((watched, _)) = &self.seen
            && watched.strong_count() > 0
        {
            return;
        }
        self.seen =
            (self.find)().map(|watched| (Arc::downgrade(&watched), watched.snapshot.subscribe()));
    }

    /// Returns whether the registry publishes the instance as it was registered; none when there is
    /// no current watch.
    pub(super) fn matches(&self, wanted: &ServiceRequest, id: &str) -> Option<bool> {
        let watched = self.seen.as_ref()?.0.upgrade()?;
        if !watched.is_live(self.silence_max) {
            return None;
        }

        let snapshot = Arc::clone(&watched.snapshot.borrow());
        let mut rows = snapshot.members().iter().map(|member| member.endpoint());
        Some(rows.any(|row| row.id() == id && self.is_on_node(row) && matches(wanted, row)))
    }

    /// Returns whether a row is on the node of the registration. If the client names no node, any
    /// node counts.
    fn is_on_node(&self, row: &Endpoint) -> bool {
        let node = self.node.as_ref();
        node.is_none_or(|node| node.eq_ignore_ascii_case(row.node()))
    }
}

/// Compares an endpoint with the registration. What the registry fills in, such as an omitted
/// address, is not compared.
fn matches(wanted: &ServiceRequest, row: &Endpoint) -> bool {
    let same_address = if !wanted.socket_path.is_empty() {
        row.authority().strip_prefix("unix:") == Some(&wanted.socket_path)
    } else if wanted.address.is_empty() {
        row.port() == wanted.port
    } else {
        row.authority() == Endpoint::new("", &wanted.address, wanted.port).authority()
    };

    // Only the weight that is in effect can be compared.
    let weights = wanted.weights.unwrap_or_default();
    let same_weight = match row.health() {
        Health::Passing => weights.passing == i64::from(row.weight_effective()),
        Health::Warning => weights.warning == i64::from(row.weight_effective()),
        Health::Critical => true,
    };

    // With EnableTagOverride, tags may be changed in the catalog.
    let same_tags = wanted.enable_tag_override || row.tags() == wanted.tags;
    same_address && same_weight && same_tags && *row.meta() == wanted.meta
}

#[cfg(test)]
mod tests {
    use super::super::service::Service;
    use super::*;

    #[test]
    fn only_registered_fields_are_compared() {
        let wanted = Service::new("web")
            .address("::1")
            .port(80)
            .tags(["a"])
            .meta("k", "v")
            .weight(3)
            .request;
        let meta: std::collections::BTreeMap<_, _> = [("k".to_owned(), "v".to_owned())].into();
        let row = Endpoint::new("web", "::1", 80)
            .tagged(vec!["a".into()])
            .with_meta(meta)
            .weighted(3, 1);
        assert!(matches(&wanted, &row));
        assert!(
            matches(&wanted, &row.clone().with_health(Health::Critical)),
            "health is not compared"
        );
        assert!(!matches(
            &wanted,
            &row.clone().with_health(Health::Warning).weighted(3, 2)
        ));
        assert!(!matches(&wanted, &row.clone().weighted(2, 1)));
        assert!(!matches(&wanted, &row.clone().tagged(Vec::new())));
        assert!(!matches(&wanted, &row.with_meta(Default::default())));
        let any_address = Service::new("web").port(80).request;
        assert!(matches(&any_address, &Endpoint::new("web", "10.0.0.9", 80)));
        assert!(!matches(
            &any_address,
            &Endpoint::new("web", "10.0.0.9", 81)
        ));
    }
}
