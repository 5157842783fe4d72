//! Finds an instance that listens where its callers do not connect, typically only on loopback.
//!
//! Its checks pass, because they run on its host. The verdict is given only where it is certain:
//! the registered address belongs to this host, and refuses a connection. A mapped address, as of a
//! container, says nothing from the inside.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use callboard::Client;
use callboard::internal::net::knock;
use callboard_proto::api::query::ReadOptions;
use callboard_proto::check::LISTENS_ELSEWHERE;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::timeout;

use super::open_port::OwnPort;
use super::publisher::{Publisher, Unpublished, is_own};
use crate::config::ServiceConfig;
use crate::ports::bind::covers;

/// The time limit for finding the registered address, and for each connection to this host.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the catalog is asked for that address.
const LOOKUPS_MAX: u32 = 10;
/// The pauses after which the catalog is asked again, while an agent passes a new instance on.
const PAUSES: [Duration; 3] = [
    Duration::from_millis(20),
    Duration::from_millis(80),
    Duration::from_millis(300),
];
/// How long a port follows an address from the catalog before it asks again. A node may move.
const ADDRESS_AGE_MAX: Duration = Duration::from_secs(60);

/// What listens on the registered port, and where it is known or expected to.
#[derive(Debug, Clone, Copy)]
pub(super) enum Front {
    Inbound(SocketAddr),
    Application(SocketAddr),
}

/// Callers are refused at the registered address.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unreachable {
    #[error(
        "{LISTENS_ELSEWHERE}: they connect to {registered}, but the inbound port listens only on \
         {listening}; use --inbound auto, or --inbound {registered}"
    )]
    Inbound {
        registered: SocketAddr,
        listening: SocketAddr,
    },
    #[error(
        "{LISTENS_ELSEWHERE}: they connect to {registered}, but the application listens only on \
         loopback; add --inbound auto, or let it listen on all addresses"
    )]
    Application { registered: SocketAddr },
    #[error(transparent)]
    Unpublished(#[from] Unpublished),
}

/// Whether callers reach the instance.
pub(super) struct Reach {
    client: Client,
    service: String,
    front: Front,
    publisher: Option<Publisher>,
    own_ports: Vec<OwnPort>,
    /// The ID of the instance, once the registry has it.
    id: watch::Sender<Option<String>>,
    /// The host that callers connect to, once it is known.
    host: Mutex<Option<String>>,
    /// When the catalog last showed that host; none if it is in the settings.
    host_read: Mutex<Option<Instant>>,
    lookups: AtomicU32,
    /// Whether a connection there has succeeded. No further one is tried then.
    is_confirmed: AtomicBool,
}

impl Reach {
    pub(super) fn new(
        client: Client,
        config: &ServiceConfig,
        front: Front,
        publisher: Option<Publisher>,
        own_ports: Vec<OwnPort>,
    ) -> Reach {
        warn_of_unmapped_port(config, front);

        Reach {
            client,
            service: config.name.clone(),
            front,
            publisher,
            own_ports,
            id: watch::Sender::new(None),
            host: Mutex::new(config.address.clone().filter(|host| !host.is_empty())),
            host_read: Mutex::default(),
            lookups: AtomicU32::new(0),
            is_confirmed: AtomicBool::new(false),
        }
    }

    /// Notes that the catalog has the instance, and with it the address for callers.
    pub(super) fn registered_as(&self, id: &str) {
        if self.id.borrow().as_deref() != Some(id) {
            self.id.send_replace(Some(id.to_owned()));
        }
    }

    /// Returns whether the inbound port still waits for its address.
    pub(super) fn awaits_address(&self) -> bool {
        self.publisher.is_some() && self.host.lock().is_none()
    }

    /// Returns whether it cannot know that address, because the registry has not responded yet.
    pub(super) fn awaits_registration(&self) -> bool {
        self.awaits_address() && self.id.borrow().is_none()
    }

    /// Makes the next [`Reach::verify`] try the address again.
    pub(super) fn doubt(&self) {
        self.is_confirmed.store(false, Relaxed);
    }

    /// Opens the inbound port at the registered address, if it is to follow that. Otherwise tries
    /// the address, if it is one of this host.
    ///
    /// # Errors
    /// When callers are certain to be refused there.
    pub(super) async fn verify(&self) -> Result<(), Unreachable> {
        if let Some(publisher) = &self.publisher {
            let read = *self.host_read.lock();
            if self.awaits_address() || read.is_some_and(|at| at.elapsed() > ADDRESS_AGE_MAX) {
                self.learn_host().await;
            }
            let host = self.host.lock().clone();
            return Ok(publisher.publish(host.as_deref()).await?);
        }

        if self.is_confirmed.load(Relaxed) {
            return Ok(());
        }
        let Some(ip) = self.registered_ip().await.filter(|ip| is_own(*ip)) else {
            return Ok(());
        };

        let (Front::Inbound(listening) | Front::Application(listening)) = self.front;
        if covers(listening.ip(), ip) {
            return Ok(());
        }
        // An application that does not listen at all is a matter for its own checks.
        if matches!(self.front, Front::Application(_)) && connect(listening).await.is_err() {
            return Ok(());
        }

        let registered = SocketAddr::new(ip, listening.port());
        let connected = connect(registered).await;
        self.is_confirmed.store(connected.is_ok(), Relaxed);
        if connected != Err(ErrorKind::ConnectionRefused) {
            return Ok(());
        }
        Err(match self.front {
            Front::Inbound(_) => Unreachable::Inbound {
                registered,
                listening,
            },
            Front::Application(_) => Unreachable::Application { registered },
        })
    }

    /// Returns where callers could bypass the mesh, if they can.
    pub(super) async fn open_port(&self) -> Option<SocketAddr> {
        if self.own_ports.is_empty() {
            return None;
        }
        let host: IpAddr = self.host.lock().as_ref()?.parse().ok()?;
        if host.is_loopback() || host.is_unspecified() || !is_own(host) {
            return None;
        }

        let attempts = self.own_ports.iter().map(|port| port.open_at(host));
        join_all(attempts).await.into_iter().flatten().next()
    }

    /// Returns where callers connect to the application itself, if that is on this host.
    pub(super) async fn application_address(&self) -> Option<SocketAddr> {
        let Front::Application(listening) = self.front else {
            return None;
        };
        let host = self.registered_host().await?;

        // A name that cannot be resolved now is tried again in the next run of the check.
        let resolved = timeout(STEP_TIMEOUT, lookup_host((host, listening.port()))).await;
        resolved.ok()?.ok()?.find(|address| is_own(address.ip()))
    }

    /// Returns the address that callers connect to; none if it is a name, or not known in time.
    async fn registered_ip(&self) -> Option<IpAddr> {
        self.registered_host().await?.parse().ok()
    }

    async fn registered_host(&self) -> Option<String> {
        // The catalog never shows the instance to a token without the right to read nodes.
        if self.host.lock().is_none() && self.lookups.load(Relaxed) < LOOKUPS_MAX {
            self.learn_host().await;
        }
        self.host.lock().clone()
    }

    /// Takes the host from the catalog, if that shows it in time.
    async fn learn_host(&self) {
        let reading = async {
            for pause in PAUSES {
                if let Some(host) = self.read_host().await {
                    return Some(host);
                }
                tokio::time::sleep(pause).await;
            }
            self.read_host().await
        };

        if let Ok(Some(host)) = timeout(STEP_TIMEOUT, reading).await {
            *self.host.lock() = Some(host);
        }
        // After a failure, a known host is kept for another while.
        *self.host_read.lock() = Some(Instant::now());
    }

    /// Reads the address of the instance from the catalog, where it defaults to that of its node.
    /// Returns none if it is worth asking again.
    async fn read_host(&self) -> Option<String> {
        let mut id = self.id.subscribe();
        let id = id.wait_for(Option::is_some).await.ok()?.clone()?;
        let (Front::Inbound(listening) | Front::Application(listening)) = self.front;
        let options = ReadOptions {
            filter: Some(format!("Service.Port == {}", listening.port())),
            ..ReadOptions::default()
        };

        // The registration logs it if the registry is away.
        self.lookups.fetch_add(1, Relaxed);
        let read = self.client.health().service(&self.service, false, &options);
        let entries = read.await.ok()?.value;

        // Instances on other nodes may have the same ID and port.
        let hosts: Vec<&str> = entries
            .iter()
            .filter(|entry| entry.service.id.as_str() == id)
            .map(|entry| match &*entry.service.address {
                "" => &*entry.node.address,
                own => own,
            })
            .collect();
        let own = hosts.iter().find(|host| host.parse().is_ok_and(is_own));
        own.or(hosts.first()).map(|host| (*host).to_owned())
    }
}

/// No check inside a container can tell whether its port is published under the same number.
fn warn_of_unmapped_port(config: &ServiceConfig, front: Front) {
    let address = config.address.as_ref().and_then(|text| text.parse().ok());
    let is_in_container = ["/.dockerenv", "/run/.containerenv"]
        .iter()
        .any(|mark| std::path::Path::new(mark).exists());

    if is_in_container && config.published_port.is_none() && address.is_some_and(|ip| !is_own(ip)) {
        let (Front::Inbound(listening) | Front::Application(listening)) = front;
        tracing::warn!(
            port = listening.port(),
            hint = "name the port of the host with --published-port",
            "registering the inner port with an address outside this container"
        );
    }
}

async fn connect(address: SocketAddr) -> Result<(), ErrorKind> {
    match timeout(STEP_TIMEOUT, knock(address)).await {
        Ok(connected) => connected.map_err(|error| error.kind()),
        Err(_elapsed) => Err(ErrorKind::TimedOut),
    }
}
