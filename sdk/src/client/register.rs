//! Registers instances, and starts what registrations and sessions share: the heartbeat thread and
//! the presence.

use std::sync::Arc;
use std::time::Duration;

use tracing::warn;

use callboard_proto::instance::LIMITS_META;

use super::base::api_settings;
use super::handle::{Client, HeartbeatThread};
use crate::error::Error;
use crate::registration::{Registered, RegistrationContext, Service};
use crate::registry::{Api, HeldPresence, Owner, Transport};
use crate::watch::Listing;

/// Timeout for opening a heartbeat connection. Short, so that the next attempt follows soon where
/// packets are dropped.
const HEARTBEAT_CONNECT_MAX: Duration = Duration::from_secs(1);

impl Client {
    /// Registers an instance and keeps it registered until the guard is drained or dropped. If
    /// the registry loses the registration or has wrong data, it is registered again.
    ///
    /// # Errors
    /// [`Error::Status`] when the registry refuses it (4xx), [`Error::NotRegistered`] when it was
    /// not confirmed within the timeout that [`Service::patience`] sets. After either error, no
    /// further attempt to register is made.
    pub async fn register(&self, mut service: Service) -> Result<Registered, Error> {
        let registry = &self.base.registry;
        let config = &self.base.config;
        registry.ensure_open()?;

        // Without a configured name, the client takes that of its first service as its identity as
        // a caller.
        let caller = &self.base.traffic.caller;
        caller.get_or_init(|| service.name().to_owned());

        // The registry reports limits that an instance does not apply as a problem.
        let name = service.name().to_ascii_lowercase();
        if self.started.rate_limited.lock().contains(&name) && !service.is_probed() {
            service = service.meta(LIMITS_META, "true");
        }

        // Heartbeats have their own thread and connections, so that a busy application does not
        // delay them. The settings can turn that off.
        let heartbeats = self.heartbeat_thread();

        // A presence is a request that stays open, so that the registry notices at once when this
        // process dies. Heartbeats name the presence, and only a service with a TTL sends them.
        let presence = match service.ttl {
            Some(_) if service.ends_with_process => self.hold_presence().map(|held| held.id),
            Some(_) | None => None,
        };

        // If the client watches this service too, the registration uses that watch to notice wrong
        // data in the registry. The reference is weak, so that it does not keep the watches alive.
        let started = Arc::downgrade(&self.started);
        let watch_key = (Listing::Plain, service.name().to_ascii_lowercase());

        let context = RegistrationContext {
            api: Arc::clone(heartbeats.map_or(self.api(), |thread| &thread.api)),
            reader: Arc::clone(self.api()),
            backoff: config.backoff,
            audit_every: config.audit_every,
            tasks: registry.tasks().on_current_runtime(),
            shutdown: registry.shutdown(),
            thread: heartbeats.map(|thread| &thread.tasks),
            presence,
            find_watch: Box::new(move || {
                let handle = started.upgrade()?.watched.find(&watch_key)?;
                Some(handle.shared.clone())
            }),
            node: config.node.as_ref().map(|(name, _)| name.clone()),
            // A healthy watch gets a response within the timeout of a blocking query. After a
            // longer silence it is not trusted.
            silence_max: self.api().blocking_timeout(config.wait),
        };
        let registered = crate::registration::register(context, service).await?;
        self.started.marks.add(registered.mark());
        Ok(registered)
    }

    /// Returns a share of the presence, which the first share opens; none if the registry is not
    /// reached by a network.
    fn hold_presence(&self) -> Option<HeldPresence> {
        if !self.base.config.dialer.is_network() {
            return None;
        }

        // The presence uses the runtime and the connections of the heartbeats.
        let (api, tasks) = match self.heartbeat_thread() {
            Some(thread) => (Arc::clone(&thread.api), thread.tasks.clone()),
            None => (Arc::clone(self.api()), self.base.registry.tasks().clone()),
        };

        let (id, task) = self.started.presence.share(Arc::clone(&api));
        if let Some(task) = task {
            tasks.spawn(task);
        }
        Some(HeldPresence { id, api, tasks })
    }

    /// Returns the heartbeat thread, which the first call starts; none if heartbeats are sent from
    /// the application's runtime.
    fn heartbeat_thread(&self) -> Option<&HeartbeatThread> {
        self.started
            .heartbeats
            .get_or_init(|| self.start_heartbeat_thread())
            .as_ref()
    }

    fn start_heartbeat_thread(&self) -> Option<HeartbeatThread> {
        let config = &self.base.config;
        if !config.beat_thread.unwrap_or(config.dialer.is_network()) {
            return None;
        }

        // The client's own transport was built from the same settings, so this does not fail.
        let mut settings = self.base.transport.clone();
        settings.connect_timeout = settings.connect_timeout.min(HEARTBEAT_CONNECT_MAX);
        let transport = Transport::new(settings)
            .ok()?
            .with_tokens(config.token_file.clone(), self.base.login.clone());

        match self.base.registry.tasks().on_new_thread("callboard-beat") {
            Ok(tasks) => Some(HeartbeatThread {
                tasks,
                api: Arc::new(Api::new(transport, &api_settings(config))),
            }),
            Err(error) => {
                warn!(
                    error = %error,
                    "could not start the heartbeat thread; heartbeats use the application's runtime"
                );
                None
            }
        }
    }
}

impl Owner for Client {
    fn session_presence(&self) -> Option<HeldPresence> {
        if !self.base.config.session_presence {
            return None;
        }
        self.hold_presence()
    }
}
