//! Keeps the list of a host's containers current. While the engine is away, the last list stays, and
//! grows old.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use callboard::Cause;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::{info, warn};

use super::container::Container;
use super::engine::{Engine, Events};
use super::signals::Signals;

const RETRY: Duration = Duration::from_secs(1);
/// The engine drops events for a slow reader.
const LIST_EVERY: Duration = Duration::from_secs(30);

/// What is known about the containers, by their IDs.
#[derive(Default)]
pub(super) struct Host {
    pub(super) containers: BTreeMap<String, Known>,
    /// Whether the engine has been asked for each container of a list, so that no other runs.
    pub(super) is_complete: bool,
    pub(super) signals: BTreeMap<String, Signals>,
}

/// What the engine has last said about a container.
pub(super) struct Known {
    pub(super) container: Container,
    /// From then on, the container may have ended unnoticed for longer than the TTL.
    pub(super) expires: Instant,
}

impl Host {
    /// When the knowledge of a further container expires.
    pub(super) fn next_expiry(&self, now: Instant) -> Option<Instant> {
        let expiries = self.containers.values().map(|known| known.expires);
        expiries.filter(|expires| *expires > now).min()
    }
}

/// Returns only when the engine can never be reached again.
pub(super) async fn follow(engine: &Engine, ttl: Duration, host: &watch::Sender<Host>) -> Cause {
    let mut is_away = false;
    loop {
        let Err(error) = follow_connection(engine, ttl, host, &mut is_away).await;
        if engine.has_dead_socket() {
            return "the engine has replaced its socket, and the mounted one is dead; a restart of \
                    this container mounts the new one"
                .into();
        }

        if !is_away {
            warn!(
                error = &*error,
                ?ttl,
                "lost the Docker engine; keeping the instances for their TTL, and retrying"
            );
        }
        is_away = true;
        tokio::time::sleep(RETRY).await;
    }
}

async fn follow_connection(
    engine: &Engine,
    ttl: Duration,
    host: &watch::Sender<Host>,
    is_away: &mut bool,
) -> Result<Infallible, Cause> {
    // The events come first, so that no change falls between them and the list.
    let events = engine.events().await?;
    let changed = Notify::new();
    let (listed, lists) = watch::channel(BTreeSet::new());

    let listing = async {
        loop {
            listed.send_replace(list(engine, host).await?);
            if std::mem::take(is_away) {
                info!("the Docker engine is back");
            }
            tokio::select! {
                () = changed.notified() => {}
                () = tokio::time::sleep(LIST_EVERY.min(ttl / 3)) => {}
            }
        }
    };

    // A stop signal must not wait for a list, which takes long while the engine is busy.
    tokio::select! {
        failed = read_events(events, host, &changed) => failed,
        failed = listing => failed,
        never = inspect_listed(engine, ttl, host, lists) => match never {},
    }
}

async fn read_events(
    mut events: Events,
    host: &watch::Sender<Host>,
    changed: &Notify,
) -> Result<Infallible, Cause> {
    loop {
        let event = events.next().await?;
        if let Some(number) = event.signal() {
            host.send_modify(|host| {
                let signals = host
                    .signals
                    .entry(event.container().to_owned())
                    .or_default();
                signals.record_signal(number, event.time());
            });
        } else if event.is_start() {
            host.send_if_modified(|host| {
                let signals = host.signals.get_mut(event.container());
                signals.map(|it| it.record_start(event.time())).is_some()
            });
        }
        changed.notify_one();
    }
}

/// Returns the IDs of the containers, and forgets those that have ended.
async fn list(engine: &Engine, host: &watch::Sender<Host>) -> Result<BTreeSet<String>, Cause> {
    // A signal that arrives later may be for a container that this list does not have yet.
    let signalled: Vec<String> = host.borrow().signals.keys().cloned().collect();
    let listed = BTreeSet::from_iter(engine.list().await?);

    host.send_modify(|host| {
        host.signals
            .retain(|id, _| listed.contains(id) || !signalled.contains(id));
        host.containers.retain(|id, _| listed.contains(id));
        host.is_complete |= listed.is_empty();
    });
    Ok(listed)
}

/// Inspects the containers of each list. The engine can hang for one of them, so none waits for
/// another, and each has at most one request in flight.
async fn inspect_listed(
    engine: &Engine,
    ttl: Duration,
    host: &watch::Sender<Host>,
    mut lists: watch::Receiver<BTreeSet<String>>,
) -> Infallible {
    let inspect = |id: String| async move {
        let expires = Instant::now() + ttl;
        let result = engine.inspect(&id).await;
        (id, expires, result)
    };
    let mut requests = FuturesUnordered::new();
    // By container, whether a list has come since its request began.
    let mut in_flight = BTreeMap::new();
    let mut asked = BTreeSet::new();

    loop {
        tokio::select! {
            Ok(()) = lists.changed() => {
                for id in lists.borrow_and_update().iter() {
                    let is_busy = in_flight.contains_key(id);
                    in_flight.insert(id.clone(), is_busy);
                    if !is_busy {
                        requests.push(inspect(id.clone()));
                    }
                }
            }
            Some((id, expires, result)) = requests.next() => {
                let listed = lists.borrow();
                let is_outdated = in_flight.remove(&id) == Some(true);
                if !listed.contains(&id) {
                    continue;
                }

                record(host, &id, expires, result);
                if !host.borrow().is_complete {
                    asked.insert(id.clone());
                    host.send_modify(|host| host.is_complete = listed.is_subset(&asked));
                }
                if is_outdated {
                    in_flight.insert(id.clone(), false);
                    requests.push(inspect(id));
                }
            }
        }
    }
}

fn record(
    host: &watch::Sender<Host>,
    id: &str,
    expires: Instant,
    result: Result<Option<Container>, Cause>,
) {
    let container = match result {
        Ok(container) => container.filter(Container::has_process),
        Err(error) => {
            return warn!(
                id,
                error = &*error,
                "could not inspect a container; keeping what is known of it for the TTL"
            );
        }
    };

    // Most responses bring no news, and each would have all instances derived again.
    host.send_if_modified(|host| {
        let Some(container) = container else {
            return host.containers.remove(id).is_some();
        };
        let known = host.containers.get(id);
        let is_same =
            known.is_some_and(|it| it.container == container && it.expires > Instant::now());
        host.containers
            .insert(id.to_owned(), Known { container, expires });
        !is_same
    });
}
