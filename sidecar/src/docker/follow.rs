//! Keeps the list of a host's containers current. While the engine is away, the last list stays.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use callboard::Cause;
use tokio::sync::{Notify, watch};
use tracing::{info, warn};

use super::container::Container;
use super::engine::{Engine, Events};

const RETRY: Duration = Duration::from_secs(1);
/// The engine drops events for a slow reader.
const LIST_EVERY: Duration = Duration::from_secs(30);

/// What is known about the containers, by their IDs.
#[derive(Default)]
pub(super) struct Host {
    /// `None` before the first list.
    pub(super) containers: Option<BTreeMap<String, Container>>,
    /// When each signal was last sent.
    pub(super) signals: BTreeMap<String, BTreeMap<i32, SystemTime>>,
}

pub(super) async fn follow(engine: &Engine, host: &watch::Sender<Host>) -> Infallible {
    let mut is_away = false;
    loop {
        let Err(error) = follow_connection(engine, host, &mut is_away).await;
        if !is_away {
            warn!(
                error = &*error,
                "lost the Docker engine; keeping the registrations, and retrying"
            );
        }
        is_away = true;
        tokio::time::sleep(RETRY).await;
    }
}

async fn follow_connection(
    engine: &Engine,
    host: &watch::Sender<Host>,
    is_away: &mut bool,
) -> Result<Infallible, Cause> {
    // The events come first, so that no change falls between them and the list.
    let events = engine.events().await?;
    let changed = Notify::new();

    let listing = async {
        loop {
            list(engine, host).await?;
            if std::mem::take(is_away) {
                info!("the Docker engine is back");
            }
            tokio::select! {
                () = changed.notified() => {}
                () = tokio::time::sleep(LIST_EVERY) => {}
            }
        }
    };

    // A stop signal must not wait for a list, which takes long while the engine is busy.
    tokio::select! {
        failed = read_events(events, host, &changed) => failed,
        failed = listing => failed,
    }
}

async fn read_events(
    mut events: Events,
    host: &watch::Sender<Host>,
    changed: &Notify,
) -> Result<Infallible, Cause> {
    loop {
        if let Some(signal) = events.next().await?.signal() {
            host.send_modify(|host| {
                let sent = host.signals.entry(signal.container).or_default();
                sent.insert(signal.number, signal.at);
            });
        }
        changed.notify_one();
    }
}

async fn list(engine: &Engine, host: &watch::Sender<Host>) -> Result<(), Cause> {
    // A signal that arrives later may be for a container that this list does not have yet.
    let signalled: Vec<String> = host.borrow().signals.keys().cloned().collect();

    let mut containers = BTreeMap::new();
    for id in engine.list().await? {
        let container = match engine.inspect(&id).await {
            Ok(container) => container,
            Err(error) => {
                warn!(
                    id,
                    error = &*error,
                    "could not inspect a container; keeping what is known of it"
                );
                let host = host.borrow();
                host.containers
                    .as_ref()
                    .and_then(|known| known.get(&id).cloned())
            }
        };
        if let Some(container) = container.filter(Container::has_process) {
            containers.insert(id, container);
        }
    }

    host.send_modify(|host| {
        host.signals
            .retain(|id, _| containers.contains_key(id) || !signalled.contains(id));
        host.containers = Some(containers);
    });
    Ok(())
}
