//! Registers the local application, and deregisters it in an orderly shutdown.
//!
//! Heartbeats and repeated registration are the SDK's (`Registered`). This module converts a
//! [`ServiceConfig`] to the SDK's description and reports the state for `/ready`. Called by
//! `server`.

use std::future::{Future, pending};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use callboard::internal::{ClientExt as _, RegisteredExt as _, ServiceExt as _};
use callboard::registration::{Phase, RegistrationState};
use callboard::{Client, Drain, Registered, Service};
use callboard_proto::CheckStatus;
use callboard_proto::ports::INBOUND_PORTS_META;
use futures_util::future::OptionFuture;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::checks;
use super::inbound_ports::InboundPorts;
use super::open_port::OwnPort;
use super::probe::ApplicationAddress;
use super::publisher::Publisher;
use super::reach::{Front, Reach};
use super::tag_checks;
use crate::config::{Config, InboundConfig, Protocol, ServiceConfig};
use crate::error::Error;

/// Of the 64 pairs of metadata that a registry takes, this many leave room for those that the
/// sidecar and the SDK add.
const OWN_META_MAX: usize = 59;

/// Whether the application is ready; shared with the admin port.
#[derive(Clone)]
pub(crate) struct ApplicationReadiness {
    reason: watch::Receiver<Option<String>>,
    is_critical: Arc<AtomicBool>,
}

impl ApplicationReadiness {
    /// The reason why the application is not registered, if there is one.
    pub(crate) fn unready(&self) -> Option<String> {
        self.reason.borrow().clone()
    }

    /// Whether the status that the registry confirmed last keeps callers away.
    pub(crate) fn is_critical(&self) -> bool {
        self.is_critical.load(Relaxed)
    }
}

/// The registration of the process that this one replaces.
#[derive(Debug)]
pub(crate) struct InheritedRegistration {
    /// The ID of the instance; none if the process has ended before it sent the ID.
    pub(crate) instance: Option<String>,
}

/// The registration of the local application, or its absence.
#[derive(Default)]
pub(crate) struct Registration {
    registered: Option<Registered>,
    reach: Option<Arc<Reach>>,
    /// Cancelled when the drain begins.
    leaving: CancellationToken,
    service: String,
    reason: watch::Sender<Option<String>>,
    is_critical: Arc<AtomicBool>,
}

impl Registration {
    /// Starts to register the local application in the background. Registers nothing if the
    /// settings name no service, or if there is no `client` because the catalog is a static list.
    ///
    /// `admin` is the address of the admin port, which is published for Prometheus. `inbound` has
    /// the ports to register instead of the application's own. In a hot restart, `inherited` is the
    /// registration of the old process, which this one continues.
    pub(crate) async fn start(
        settings: &Config,
        admin: SocketAddr,
        inbound: Option<InboundPorts>,
        client: Option<Client>,
        inherited: Option<InheritedRegistration>,
    ) -> Result<Registration, Error> {
        let (Some(mut service_config), Some(client)) = (settings.service.clone(), client) else {
            return Ok(Registration::default());
        };
        let service = service_config.name.clone();

        // A new instance is critical until its checks pass. An inherited one is already serving, so
        // it starts as passing and keeps its traffic.
        let mut initial_status = CheckStatus::Critical;
        if let Some(inherited) = inherited {
            initial_status = CheckStatus::Passing;
            service_config.id = service_config.id.or(inherited.instance);
        }

        add_admin_port(&mut service_config, admin);
        let mut definition = service_definition(&service_config, inbound.as_ref());
        // Callers learn from the registration whether to use mutual TLS, and which protocol.
        if let Some(inbound_config) = &settings.inbound {
            definition = declare_inbound(definition, inbound_config);
        }

        let served = inbound.as_ref().and_then(|ports| ports.served.clone());
        let publisher = inbound.as_ref().and_then(Publisher::of);

        // The checks go to the application directly, not through the inbound port.
        let on_loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, service_config.port));
        let (application, front) = match inbound {
            Some(ports) => (ports.application, Front::Inbound(ports.default.address)),
            None => (
                Arc::new(ApplicationAddress::new(settings, service_config.port)),
                Front::Application(on_loopback),
            ),
        };
        let own_ports = OwnPort::all(settings, application.current());
        let reach = Reach::new(client.clone(), &service_config, front, publisher, own_ports);
        let reach = Arc::new(reach);
        let leaving = CancellationToken::new();
        for check in checks::all(
            &service_config,
            &application,
            &reach,
            initial_status,
            &leaving,
        ) {
            definition = definition.probe(check);
        }
        let definition = tag_checks::add_to(definition, &service_config, &application).await;

        // The definition asks for registration in the background, so this does not wait for the
        // registry's confirmation.
        let registered = client
            .register(definition)
            .await
            .map_err(|source| Error::Register {
                service: service.clone(),
                source: source.into(),
            })?;
        client.report_instance(&registered);
        if let Some(served) = served {
            served.registered_as(&registered);
        }

        // `/ready` reports this reason until the registry has confirmed the registration.
        let reason = Some(format!("service {service}: not registered yet"));
        Ok(Registration {
            registered: Some(registered),
            reach: Some(reach),
            leaving,
            service,
            reason: watch::Sender::new(reason),
            is_critical: Arc::default(),
        })
    }

    /// The state for the admin port.
    pub(crate) fn state(&self) -> ApplicationReadiness {
        ApplicationReadiness {
            reason: self.reason.subscribe(),
            is_critical: Arc::clone(&self.is_critical),
        }
    }

    /// Follows the state of the registration, and keeps two values current for the admin port:
    /// - `reason`, for `/ready`: why the application is not registered. Each change is logged.
    /// - `is_critical`, for `/ready?application`: whether its check status keeps callers away.
    ///
    /// Cancels `in_service` once the registry has confirmed a status that admits callers.
    ///
    /// Returns only if the registry refuses the first registration, which a retry would not change.
    /// Can be cancelled and called again, because the last reason is kept in `self`.
    pub(crate) async fn monitor_until_refused(&self, in_service: &CancellationToken) -> Error {
        let Some(registered) = &self.registered else {
            return pending().await;
        };

        loop {
            let last_reason = self.reason.borrow().clone();
            let state = registered
                .wait_for(|state| {
                    // Set the flag in here, because a changed check status does not end the wait.
                    let is_critical = state.status == Some(CheckStatus::Critical);
                    self.is_critical.store(is_critical, Relaxed);
                    if state.status.is_some() && !is_critical {
                        in_service.cancel();
                    }
                    if state.registrations > 0
                        && let Some(reach) = &self.reach
                    {
                        reach.registered_as(registered.id());
                    }

                    self.unready_reason(state) != last_reason || is_refused_at_start(state)
                })
                .await;

            let reason = self.unready_reason(&state);
            match &reason {
                None => tracing::info!(
                    service = self.service,
                    id = registered.id(),
                    "application registered"
                ),
                // The returned error says it.
                Some(_) if is_refused_at_start(&state) => {}
                Some(reason) => tracing::warn!(
                    service = self.service,
                    reason,
                    "application not registered; retrying"
                ),
            }
            self.reason.send_replace(reason);

            if is_refused_at_start(&state)
                && let Some(source) = state.error
            {
                return Error::Register {
                    service: self.service.clone(),
                    source,
                };
            }
        }
    }

    /// Returns the reason for `/ready` why the application is not registered, if there is one.
    fn unready_reason(&self, state: &RegistrationState) -> Option<String> {
        let service = &self.service;
        let cause = match &state.error {
            Some(error) => format!(": {error}"),
            None => String::new(),
        };

        match state.phase {
            Phase::Registered => None,
            // Callers keep an instance while the registry is away.
            Phase::Registering if state.registrations > 0 => None,
            Phase::Registering => Some(format!("service {service}: not registered yet{cause}")),
            Phase::Refused => Some(format!("service {service}: refused{cause}")),
            Phase::Gone | Phase::Abandoned => Some(format!("service {service}: deregistered")),
        }
    }

    /// Gives up the registration, which another process continues. Returns the ID of the instance;
    /// empty without one.
    pub(crate) async fn hand_over(self) -> String {
        let Some(registered) = self.registered else {
            return String::new();
        };
        let instance = registered.id().to_owned();
        registered.hand_over().await;
        instance
    }

    /// Tells callers that the coming drain is no planned restart.
    pub(crate) fn note_crash(&self) {
        if let Some(registered) = &self.registered {
            registered.note_crash();
        }
    }

    /// Asks whether the callers of the draining application have no other instance, when it is first
    /// polled.
    pub(crate) fn is_last(&self) -> impl Future<Output = bool> + use<> {
        let asking = self.registered.as_ref().map(Registered::is_last);
        async move { OptionFuture::from(asking).await.unwrap_or(false) }
    }

    /// Marks the application critical, waits for the settle time, runs `finish`, then deregisters.
    /// Without a registration only the waiting and `finish` remain. `finish` takes at most
    /// `grace`.
    pub(crate) async fn leave(
        self,
        settle: Duration,
        grace: Duration,
        finish: impl Future<Output = ()>,
    ) {
        let Some(registered) = self.registered else {
            tokio::time::sleep(settle).await;
            return finish.await;
        };

        self.leaving.cancel();
        self.reason
            .send_replace(Some(format!("service {}: leaving", self.service)));
        let drained = registered.drain_with(Drain { settle, grace }, finish).await;

        // The SDK has logged a failure.
        if !drained.deregistered {
            return;
        }
        tracing::info!(
            service = self.service,
            finished = drained.finished,
            deregistered = drained.deregistered,
            "application deregistered"
        );
    }
}

/// Returns whether the registry has refused the first registration.
fn is_refused_at_start(state: &RegistrationState) -> bool {
    state.phase == Phase::Refused && state.registrations == 0
}

/// Adds the admin port to the metadata, for Prometheus. Values of the settings win, for a port that
/// is mapped.
fn add_admin_port(config: &mut ServiceConfig, admin: SocketAddr) {
    let for_ports = if config.ports.is_empty() { 0 } else { 2 };
    if config.meta.len() + for_ports > OWN_META_MAX {
        tracing::warn!(
            service = config.name,
            "the metadata has no room for the admin port; registering without it"
        );
        return;
    }

    config
        .meta
        .entry("callboard-admin-port".to_owned())
        .or_insert_with(|| admin.port().to_string());
    if !admin.ip().is_unspecified() {
        config
            .meta
            .entry("callboard-admin-host".to_owned())
            .or_insert_with(|| admin.ip().to_string());
    }
}

/// Declares mutual TLS and the protocol of the inbound port, so that callers follow them.
fn declare_inbound(mut service: Service, inbound: &InboundConfig) -> Service {
    if inbound.mesh {
        service = service.connect_native();
    }
    match inbound.protocol {
        Protocol::Http2 => service.default_meta("protocol", "http2"),
        Protocol::Tcp => service.default_meta("protocol", "tcp"),
        Protocol::Auto | Protocol::Http | Protocol::Http1 => service,
    }
}

/// Describes the instance for the registry, without its checks. Callers use the inbound port, if
/// there is one.
fn service_definition(config: &ServiceConfig, inbound: Option<&InboundPorts>) -> Service {
    let own_port = inbound.map_or(config.port, |ports| ports.default.address.port());
    let port = config.published_port.unwrap_or(own_port);
    let mut service = Service::new(&config.name)
        .port(port)
        .tags(&config.tags)
        .metas(config.meta.clone());
    if !config.ports.is_empty() {
        service = service.named_port(config.default_port_name(), port);
        service = add_further_ports(service, config, inbound);
    }
    if let Some(ports) = inbound {
        // The UDP port on which callers ask for the load of this instance. It is not published.
        let is_reachable = config.published_port.is_none();
        service = service.probed_on(if is_reachable { ports.probes } else { 0 });
    }
    if let Some(id) = &config.id {
        service = service.id(id);
    }
    if let Some(address) = &config.address {
        service = service.address(address);
    }
    if let Some(weight) = config.weight {
        service = service.weight(weight);
    }

    // Copies of one command differ only in their ports. `bound` puts the port into the ID, so that
    // two copies that start together do not compete for one.
    if config.port == 0 || config.published_port.is_some() {
        service = service.bound((Ipv4Addr::UNSPECIFIED, port).into());
    }

    // Register in the background, so that the sidecar starts even while no control node responds.
    service.ttl(config.ttl).in_background()
}

/// Adds the named ports beside the default one. For those behind an inbound port, callers also learn
/// that a sidecar serves them, and their protocols.
fn add_further_ports(
    mut service: Service,
    config: &ServiceConfig,
    inbound: Option<&InboundPorts>,
) -> Service {
    let Some(inbound) = inbound else {
        for named in config.further_ports() {
            service = service.named_port(&named.name, named.port);
        }
        return service;
    };

    let mut protocols = Vec::new();
    for (named, port) in config.further_ports().zip(&inbound.further) {
        service = service.named_port(&named.name, port.address.port());
        let protocol = match named.protocol.unwrap_or_default() {
            Protocol::Auto => "auto",
            Protocol::Http | Protocol::Http1 => "http",
            Protocol::Http2 => "http2",
            Protocol::Tcp => "tcp",
        };
        protocols.push(format!("{}={protocol}", named.name));
    }

    if protocols.is_empty() {
        return service;
    }
    service.meta(INBOUND_PORTS_META, protocols.join(","))
}
