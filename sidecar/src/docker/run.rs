//! Starts and ends the registrations, as the containers come and go.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use callboard::server::check::Context;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::address::Addressing;
use super::container::Condition;
use super::engine::Engine;
use super::flags::DockerFlags;
use super::follow::{Host, follow};
use super::instance::{Instance, Settings, Wanted};
use super::registration::Registrar;
use super::{leftovers, refusals};
use crate::error::Error;

/// How long the end of this process waits for its requests to the registry.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps the labelled containers of a Docker host registered, until `stop`. Their instances then stay
/// for the next process, until their TTL ends.
///
/// # Errors
/// When a setting is invalid, when the engine does not respond at the start, or when its mounted
/// socket is dead.
pub async fn register_containers(flags: DockerFlags, stop: impl Future) -> Result<(), Error> {
    let client = flags.control_client()?;
    let engine = Engine::new(&flags.engine)?;
    let info = engine.info().await.map_err(Error::Docker)?;
    info!(
        host = info.name,
        engine = flags.engine,
        "following the containers"
    );

    // Hosts that were cloned from one disk share the ID of the engine, and a host may have a process
    // for each network.
    let addressing = flags.addressing();
    let (Addressing::Published(place) | Addressing::Network(place)) = &addressing;
    let registrar = Arc::new(Registrar {
        client,
        source: format!("{} {place} {}", info.name, info.id),
        ttl: flags.ttl,
        checks: Context::new(),
        leaving: CancellationToken::new(),
        standings: parking_lot::Mutex::default(),
    });
    let settings = Settings {
        host_name: info.name,
        addressing,
        meta_from: flags.meta_from,
    };

    let (host, changes) = watch::channel(Host::default());
    let wanted = watch::Sender::new(Wanted::default());
    let mut tasks = Tasks::default();
    let reporting = refusals::keep_reporting(&registrar, &settings.host_name, wanted.subscribe());
    let outcome = tokio::select! {
        cause = follow(&engine, flags.ttl, &host) => Err(Error::Docker(cause)),
        never = tasks.follow(changes, &settings, &registrar, &wanted) => match never {},
        never = leftovers::keep_removing(&registrar, wanted.subscribe()) => match never {},
        never = reporting => match never {},
        _ = stop => Ok(()),
    };

    info!(ttl = ?flags.ttl, "stopping; the instances stay until their TTL ends");
    registrar.leaving.cancel();
    if tokio::time::timeout(LEAVE_TIMEOUT, tasks.ended())
        .await
        .is_err()
    {
        warn!("the registry does not respond; stopping without it");
    }
    outcome
}

/// The tasks of the registrations, by the IDs of their instances.
#[derive(Default)]
struct Tasks {
    /// Dropping the sender deregisters the instance.
    held: BTreeMap<String, (Instance, watch::Sender<Condition>)>,
    /// Cancelled when the latest task for an ID has ended.
    ends: BTreeMap<String, CancellationToken>,
}

impl Tasks {
    /// Adjusts the tasks whenever a container changes, or what is known of one expires.
    async fn follow(
        &mut self,
        mut changes: watch::Receiver<Host>,
        settings: &Settings,
        registrar: &Arc<Registrar>,
        wanted: &watch::Sender<Wanted>,
    ) -> Infallible {
        loop {
            let now = Instant::now();
            let new = Wanted::on(&changes.borrow_and_update(), settings, now);
            for (container, reason) in new.refused.difference(&wanted.borrow().refused) {
                warn!(container, reason, "container not registered");
            }
            self.adjust(&new, registrar);
            wanted.send_replace(new);

            let expiry = changes.borrow().next_expiry(now);
            tokio::select! {
                Ok(()) = changes.changed() => {}
                () = tokio::time::sleep_until(expiry.unwrap_or(now + registrar.ttl)) => {}
            }
        }
    }

    fn adjust(&mut self, wanted: &Wanted, registrar: &Arc<Registrar>) {
        let is_wanted = |id: &String| wanted.instances.contains_key(id);
        registrar.standings.lock().retain(|id, _| is_wanted(id));
        self.ends.retain(|_, end| !end.is_cancelled());
        self.held.retain(|id, (held, conditions)| {
            wanted
                .instances
                .get(id)
                .is_some_and(|(instance, condition)| {
                    // A drain cannot be undone, so a restarted container needs a new registration.
                    let has_restarted = *conditions.borrow() == Condition::Stopping
                        && *condition != Condition::Stopping;
                    instance == held && !has_restarted
                })
        });

        for (id, (instance, condition)) in &wanted.instances {
            match self.held.get(id) {
                Some((_, conditions)) => _ = conditions.send_replace(*condition),
                None => self.start(instance.clone(), *condition, Arc::clone(registrar)),
            }
        }
    }

    fn start(&mut self, instance: Instance, condition: Condition, registrar: Arc<Registrar>) {
        for variable in &instance.withheld {
            info!(
                container = instance.container,
                variable,
                "variable may be a secret; it is left out of the metadata, unlike a label"
            );
        }

        let (sender, conditions) = watch::channel(condition);
        let end = CancellationToken::new();
        let earlier = self.ends.insert(instance.id.clone(), end.clone());
        self.held
            .insert(instance.id.clone(), (instance.clone(), sender));

        tokio::spawn(async move {
            let _ends_with_the_task = end.drop_guard();
            // A late deregistration of the same ID would remove the new instance.
            if let Some(earlier) = earlier {
                earlier.cancelled().await;
            }
            let is_still_wanted = conditions.has_changed().is_ok();
            if is_still_wanted {
                registrar.hold(&instance, conditions).await;
            }
        });
    }

    async fn ended(&self) {
        for end in self.ends.values() {
            end.cancelled().await;
        }
    }
}
