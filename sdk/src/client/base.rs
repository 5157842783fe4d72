//! The state that all parts of a client share, and that background tasks may hold.
//!
//! It holds nothing that was started for a caller (watches, heartbeats, rules); [`super::Client`]
//! does. So a background task can hold it without keeping alive the guard that ends the task.

use std::sync::Arc;

use http::HeaderValue;

use super::traffic::Traffic;
use crate::call::CallerIdentity;
use crate::config::ClientBuilder;
use crate::endpoint::Clock;
use crate::error::Error;
use crate::load::ProbeBudget;
#[cfg(feature = "dns")]
use crate::net::Resolver;
use crate::net::{Address, Tasks};
use crate::registry::login::Login;
use crate::registry::{
    Api, ApiSettings, RegistryHandle, RegistrySettings, Transport, TransportSettings,
};
use crate::retry::RetryBudget;
#[cfg(feature = "dns")]
use crate::watch::DnsSource;
use crate::watch::last_good_file::Store;

/// Maximum number of load probes that a client sends per second, over all services.
const PROBES_MAX: u32 = 2_000;

pub(super) struct Base {
    pub(super) registry: RegistryHandle,
    pub(super) config: ClientBuilder,
    pub(super) transport: TransportSettings,
    pub(super) login: Option<Arc<Login>>,
    pub(super) traffic: Arc<Traffic>,
    pub(super) identity: Arc<CallerIdentity>,
    pub(super) probe_budget: Arc<ProbeBudget>,
    /// The retry budget of connections without their own settings.
    pub(super) retry_budget: Arc<RetryBudget>,
    #[cfg(feature = "dns")]
    pub(super) dns: Option<DnsSource>,
}

impl Base {
    /// Builds what all parts of a client share: its access to the registry, its identity as a
    /// caller, and its budgets for retries and for load probes. May start the thread for watches,
    /// but opens no connection.
    ///
    /// # Errors
    /// [`Error::Config`] when a setting cannot be used.
    pub(super) fn new(config: ClientBuilder) -> Result<Self, Error> {
        let transport_settings = transport_settings(&config)?;
        let tasks = watch_tasks(&config)?;
        // Not an error, because the program chooses the keys and its environment the directory.
        if !config.cache_keys.is_empty() && config.cache_dir.is_none() {
            tracing::warn!("cache_keys has no effect without cache_dir; no key is saved");
        }
        let login = match &config.login {
            Some((auth_method, file)) => Some(Arc::new(Login::new(auth_method, file)?)),
            None => None,
        };

        // `transport_settings` and `login` are cloned, because the heartbeat thread builds a
        // transport of its own from them.
        let transport = Transport::new(transport_settings.clone())?
            .with_tokens(config.token_file.clone(), login.clone())
            .driven_by(tasks.clone());
        let api = Arc::new(Api::new(transport, &api_settings(&config)));
        let settings = RegistrySettings {
            wait: config.wait,
            stale_reads: config.stale_reads,
            backoff: config.backoff,
            follow_max: config.watches_max,
        };

        // The client reports its calls to the registry, and gets its mTLS certificate, under one
        // service name. If none is configured, the first registration sets it for both.
        let traffic = Arc::new(Traffic::new(&config));
        let identity = Arc::new(CallerIdentity {
            name: Arc::clone(&traffic.caller),
            ..CallerIdentity::default()
        });

        Ok(Self {
            #[cfg(feature = "dns")]
            dns: config.dns.clone().map(|(domain, server)| DnsSource {
                resolver: server.map_or(Resolver::System, Resolver::At),
                domain,
            }),
            registry: RegistryHandle::new(api, settings, tasks),
            transport: transport_settings,
            login,
            identity,
            traffic,
            config,
            probe_budget: Arc::new(ProbeBudget::new(PROBES_MAX, Clock::process())),
            retry_budget: Arc::default(),
        })
    }

    /// Returns the cache file with a name, if there is a cache.
    pub(super) fn store(&self, name: &str) -> Option<Store> {
        let datacenter = self.config.datacenter.as_deref().unwrap_or_default();
        self.config
            .cache_dir
            .as_deref()
            .map(|directory| Store::new(directory, datacenter, name))
    }
}

/// Validates the settings, and returns those that say how the servers are reached.
fn transport_settings(config: &ClientBuilder) -> Result<TransportSettings, Error> {
    let servers = config.check()?;
    let dialer = config.dialer_to(&servers)?;

    let token = match &config.token {
        Some(text) => Some(secret("token", text)?),
        None => None,
    };
    let authorization = match &config.authorization {
        Some(text) => Some(secret("authorization", text)?),
        None => None,
    };

    // Connections with TLS always use HTTP/1.1.
    let multiplex = config.multiplex_waits && !servers.iter().any(Address::is_https);

    Ok(TransportSettings {
        servers,
        token,
        authorization,
        connect_timeout: config.connect_timeout,
        multiplex,
        dialer,
        #[cfg(feature = "dns")]
        name_server: config.name_server,
    })
}

/// Returns where watches run: on a new thread, or on the runtime that starts them.
fn watch_tasks(config: &ClientBuilder) -> Result<Tasks, Error> {
    let tasks = Tasks::default();
    if !config.watch_thread.unwrap_or(config.dialer.is_network()) {
        return Ok(tasks);
    }

    tasks
        .on_new_thread("callboard-watch")
        .map_err(|error| Error::Config {
            setting: "watch_thread",
            reason: format!("could not be started: {error}"),
        })
}

pub(super) fn api_settings(config: &ClientBuilder) -> ApiSettings {
    ApiSettings {
        request_timeout: config.request_timeout,
        datacenter: config.datacenter.clone(),
        node: config.node.clone(),
    }
}

/// Builds a header value that is never logged.
pub(super) fn secret(setting: &'static str, text: &str) -> Result<HeaderValue, Error> {
    let reason = "contains characters that are not allowed in a header";
    let mut value =
        HeaderValue::from_bytes(text.as_bytes()).map_err(|_invalid_character| Error::Config {
            setting,
            reason: reason.into(),
        })?;
    value.set_sensitive(true);
    Ok(value)
}
