//! The registry of a world, the registrations of its instances, and the events that concern only
//! these. Plain round robin has a fixed list, and notices none of them.

use std::sync::Arc;

use callboard::testing::{Fault, Registry};
use callboard::{Client, Drain, Registered, Service};
use tokio::time::{Instant, sleep_until};

use super::world::{Event, EventKind, World};

pub(super) const SERVICE: &str = "web";
/// The server that `Registry::client` uses.
const CALLERS_SERVER: &str = "one:1";
const FIRST_PORT: u16 = 1000;

pub(super) struct Cluster {
    registry: Registry,
    _registrations: Vec<Registered>,
}

impl Cluster {
    /// Registers each instance through a server of its own.
    pub(super) async fn start(world: &World) -> Self {
        let registry = Registry::start();

        let mut registrations = Vec::new();
        for (instance, port) in (FIRST_PORT..).take(world.round_trips.len()).enumerate() {
            let client = Client::builder()
                .server(server_of(instance))
                .dialer(registry.dialer());
            let service = Service::new(SERVICE)
                .id(format!("{SERVICE}-{instance}"))
                .address("127.0.0.1")
                .port(port);
            registrations.push(client.build().unwrap().register(service).await.unwrap());
        }

        Self {
            registry,
            _registrations: registrations,
        }
    }

    /// Returns the client of a new calling process.
    pub(super) fn caller(&self) -> Client {
        self.registry.client().unwrap()
    }

    pub(super) fn instance_at(authority: &str) -> usize {
        let port: u16 = authority.rsplit(':').next().unwrap().parse().unwrap();
        usize::from(port - FIRST_PORT)
    }

    /// Lets the events happen in the background.
    pub(super) fn play(&self, world: &Arc<World>, began: Instant) {
        for event in &world.events {
            let instances = world.round_trips.len();
            tokio::spawn(happen(
                self.registry.clone(),
                event.clone(),
                instances,
                began,
            ));
        }
    }
}

async fn happen(registry: Registry, event: Event, instances: usize, began: Instant) {
    let start = began + event.during.start;
    let end = began + event.during.end;

    let (servers, fault) = match event.kind {
        EventKind::RegistryAway => (vec![CALLERS_SERVER.to_owned()], Fault::Close),
        EventKind::Election => (vec![String::new()], Fault::Leaderless),
        EventKind::Silence { is_everywhere } => {
            let silent = if is_everywhere { instances } else { 1 };
            ((0..silent).map(server_of).collect(), Fault::Hang)
        }
        EventKind::NeighborDeploys => return deploy_neighbor(&registry, start, end).await,
        EventKind::Surge(_) | EventKind::Stall { .. } | EventKind::Slowdown { .. } => return,
    };

    sleep_until(start).await;
    for server in &servers {
        registry.fault(server, "/", fault);
    }
    sleep_until(end).await;
    for server in &servers {
        registry.heal_server(server);
    }
}

async fn deploy_neighbor(registry: &Registry, stop: Instant, start: Instant) {
    let client = registry.client().unwrap();
    let neighbor = Service::new("neighbor")
        .address("127.0.0.1")
        .port(1)
        .in_background();

    let old = client.register(neighbor.clone()).await.unwrap();
    sleep_until(stop).await;
    old.drain(Drain::default()).await;

    sleep_until(start).await;
    let _new = client.register(neighbor).await.unwrap();
    std::future::pending::<()>().await;
}

fn server_of(instance: usize) -> String {
    format!("host-{instance}:1")
}
