//! The registration as the registry publishes it, read from the client's watch of the service, if
//! there is one.
//!
//! Only compares; the [`super::ReconcilePlan`] decides what follows. A difference is a reason to
//! query the server, not yet to register again, because a watch may lag.

use std::sync::{Arc, Weak};
use std::time::Duration;

use callboard_proto::api::agent::ServiceRequest;
use tokio::sync::watch;

use crate::catalog::Snapshot;
use crate::endpoint::{Endpoint, Health};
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

    fn attach(&mut self) {
        if self
            .seen
            .as_ref()
            .is_some_and(|(watched, _)| watched.strong_count() > 0)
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
        let is_own = |row: &Endpoint| {
            row.id() == id
                && self
                    .node
                    .as_ref()
                    .is_none_or(|node| node.eq_ignore_ascii_case(row.node()))
        };
        let mut rows = snapshot
            .members()
            .iter()
            .map(|member| member.endpoint())
            .filter(|row| is_own(row));
        Some(rows.any(|row| matches(wanted, row)))
    }
}

/// Compares an endpoint with the registration. What the registry fills in, such as an omitted
/// address, is not compared.
fn matches(wanted: &ServiceRequest, row: &Endpoint) -> bool {
    let weights = wanted.weights.unwrap_or_default();
    let weight = match row.health() {
        Health::Passing => Some(weights.passing),
        Health::Warning => Some(weights.warning),
        Health::Critical => None,
    };
    let address = match wanted.address.is_empty() {
        _ if !wanted.socket_path.is_empty() => {
            row.authority().strip_prefix("unix:") == Some(&wanted.socket_path)
        }
        true => row.port() == wanted.port,
        false => row.authority() == Endpoint::new("", &wanted.address, wanted.port).authority(),
    };
    address
        && (wanted.enable_tag_override || row.tags() == wanted.tags)
        && *row.meta() == wanted.meta
        && weight.is_none_or(|weight| weight == i64::from(row.weight_effective()))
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
