//! Sends user events to all nodes, and stores those that are for this node.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::{Broadcast, Cluster, TimedBroadcast};
use callboard_common::event_filter::EventFilter;
use callboard_proto::NodeName;
use callboard_proto::api::event::{EXEC, UserEvent};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::codec;
use super::ring::Ring;

/// How long firing an event waits until this node has received it.
const HEARD_MAX: Duration = Duration::from_secs(5);

/// Why an event was not fired.
#[derive(Debug, thiserror::Error)]
pub enum FireError {
    /// The event cannot be encoded. It was not fired.
    #[error("the event cannot be encoded")]
    Unwritable,
    /// The node is stopping. It was not fired.
    #[error("the control node is stopping")]
    Stopping,
    /// Too many events are fired for this node to keep up. Other nodes may have received it.
    #[error(
        "this node did not receive the event within {HEARD_MAX:?}; too many events are being fired"
    )]
    Unheard,
}

/// The handle; clones share one ring.
#[derive(Clone)]
pub struct Events {
    shared: Arc<Shared>,
}

struct Shared {
    cluster: Cluster,
    node: NodeName,
    ring: Mutex<Ring>,
    /// Requests that wait until this node has received their event, by event id.
    fired: Mutex<HashMap<String, oneshot::Sender<()>>>,
    /// Counts the stored events.
    changed: watch::Sender<u64>,
    /// Receives the calls for remote execution; `None` if it is disabled.
    calls: Option<mpsc::Sender<UserEvent>>,
}

impl Events {
    /// The events of a node; [`listen`] receives them. Calls for remote execution are passed to
    /// `calls` and not stored.
    #[must_use]
    pub fn new(cluster: Cluster, node: NodeName, calls: Option<mpsc::Sender<UserEvent>>) -> Events {
        let ring = Mutex::default();
        let fired = Mutex::default();
        let changed = watch::Sender::new(0);
        Events {
            shared: Arc::new(Shared {
                cluster,
                node,
                ring,
                fired,
                changed,
                calls,
            }),
        }
    }

    /// Fires an event to all nodes. When this returns, this node has received it: it is listed, or
    /// passed to remote execution, if it is for this node. Other internal events are dropped.
    ///
    /// # Errors
    /// See [`FireError`] for what is true after each.
    pub async fn fire(&self, event: &UserEvent) -> Result<(), FireError> {
        let broadcast =
            Broadcast::Event(codec::encode(event).map_err(|_unreadable| FireError::Unwritable)?);

        // The request is listed before the broadcast, which may reach this node at once.
        let (received, waiting) = oneshot::channel();
        self.shared.fired.lock().insert(event.id.clone(), received);
        // The guard removes the entry also when the request is cancelled.
        let _pending = PendingFire {
            shared: &self.shared,
            id: &event.id,
        };

        self.shared
            .cluster
            .gossip()
            .broadcast(broadcast)
            .await
            .map_err(|_stopping| FireError::Stopping)?;
        match tokio::time::timeout(HEARD_MAX, waiting).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(FireError::Unheard),
        }
    }

    /// The events with a name, or all, oldest first.
    #[must_use]
    pub fn list(&self, name: Option<&str>) -> Vec<Arc<UserEvent>> {
        self.shared.ring.lock().list(name)
    }

    /// Changes with every stored event. Subscribe before listing.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.shared.changed.subscribe()
    }

    /// Stores a received event if it is for this node.
    fn receive(&self, broadcast: &TimedBroadcast) {
        let Broadcast::Event(bytes) = &broadcast.content else {
            return;
        };
        let event = match codec::decode(bytes, broadcast.time) {
            Ok(event) => event,
            Err(error) => {
                debug!(error = &error as &dyn std::error::Error, "event ignored");
                return;
            }
        };
        let received = self.shared.fired.lock().remove(&event.id);
        if self.matches_node(&event) {
            self.store(event);
        }
        if let Some(received) = received {
            // The request that fired the event may have been cancelled.
            let _ = received.send(());
        }
    }

    fn store(&self, event: UserEvent) {
        if event.name == EXEC {
            match &self.shared.calls {
                None => debug!(
                    event = event.id,
                    "remote execution is disabled; call ignored"
                ),
                Some(calls) if calls.try_send(event).is_ok() => {}
                Some(_) => warn!("too many calls for remote execution are waiting; call dropped"),
            }
        } else if self.shared.ring.lock().store(event) {
            self.shared.changed.send_modify(|count| *count += 1);
        }
    }

    fn matches_node(&self, event: &UserEvent) -> bool {
        let filter = match EventFilter::of(event) {
            Ok(filter) => filter,
            Err(error) => {
                debug!(
                    error = &error as &dyn std::error::Error,
                    "invalid event filter; event ignored"
                );
                return false;
            }
        };
        let registry = self.shared.cluster.registry();
        let node = &self.shared.node;
        filter.matches(
            node,
            registry.instances_on(node).map(|instance| &instance.fields),
        )
    }
}

/// Removes the entry of a waiting request when dropped.
struct PendingFire<'a> {
    shared: &'a Shared,
    id: &'a str,
}

impl Drop for PendingFire<'_> {
    fn drop(&mut self) {
        self.shared.fired.lock().remove(self.id);
    }
}

/// Receives events until `stop` is cancelled.
pub async fn listen(events: Events, stop: CancellationToken) {
    let Some(mut received) = events.shared.cluster.take_events() else {
        return;
    };
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            broadcast = received.recv() => match broadcast {
                Some(broadcast) => events.receive(&broadcast),
                None => return,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use callboard_cluster::ClusterOptions;

    #[tokio::test]
    async fn a_fired_event_is_listed_and_wakes_readers_once() {
        let (cluster, _rpc) = Cluster::start(ClusterOptions::alone().await).await.unwrap();
        let (sender, mut calls) = mpsc::channel(8);
        let events = Events::new(
            cluster.clone(),
            NodeName::parse("n1").unwrap(),
            Some(sender),
        );
        let stop = CancellationToken::new();
        let listening = tokio::spawn(listen(events.clone(), stop.clone()));
        let mut changed = events.subscribe();
        let event = |name: &str, node: &str| UserEvent {
            id: uuid::Uuid::new_v4().to_string(),
            name: name.to_owned(),
            node_filter: node.to_owned(),
            version: 1,
            ..UserEvent::default()
        };
        for (name, node) in [
            ("a", "n1"),
            ("b", "n2"),
            ("_rexec/x", ""),
            ("_rexec", "n1"),
            ("_rexec", "n2"),
            ("c", ""),
        ] {
            events.fire(&event(name, node)).await.unwrap();
        }
        let listed: Vec<_> = events
            .list(None)
            .iter()
            .map(|event| (event.name.clone(), event.ltime))
            .collect();
        assert_eq!(listed, [("a".to_owned(), 2), ("c".to_owned(), 7)]);
        assert_eq!(*changed.borrow_and_update(), 2);
        assert_eq!(
            calls.try_recv().map(|call| (call.name, call.ltime)),
            Ok(("_rexec".to_owned(), 5))
        );
        assert!(
            calls.try_recv().is_err(),
            "a call for another node is not ours"
        );
        assert!(events.shared.fired.lock().is_empty());
        stop.cancel();
        listening.await.unwrap();
        cluster.shutdown().await;
    }
}
