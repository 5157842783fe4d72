//! An instance of a service, the same on both sides. It has room for any number of calls.
//!
//! At SIGTERM it closes its port, finishes the calls that can end, and exits. That cuts what never
//! ends, such as subscriptions and the connections of pools.

mod http;
mod relay;
mod tcp;

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Error;
use super::front::{Front, Way};
use super::layout::{Instance, Side};
use super::world::{CLIENTS_HOST, Entry, Habit, Protocol, Route, Service, World};

/// The line by which the process says that its ports are open.
pub(super) const LISTENING: &str = "application is listening";

const USUAL_BACKLOG: u32 = 1024;
/// The time for the last responses to leave the process.
const LINGER_MS: u64 = 200;

/// What the connections of an instance share.
#[derive(Clone)]
struct Application {
    service: &'static Service,
    dependency: Option<Front>,
    stopping: CancellationToken,
    /// The calls for which a stop waits.
    in_flight: TaskTracker,
}

pub(super) async fn run(
    world: &'static World,
    instance: Instance,
    addresses: &[Ipv4Addr],
) -> Result<(), Error> {
    let mut terminate = signal(SignalKind::terminate())?;
    let service = &world.services[instance.service];
    let application = Application {
        service,
        dependency: (service.dependency)
            .map(|position| dependency(world, position, instance, addresses))
            .transpose()?,
        stopping: CancellationToken::new(),
        in_flight: TaskTracker::new(),
    };

    let host = addresses[service.hosts[instance.number]];
    let is_behind_sidecar = instance.side == Side::Ours && service.entry.has_inbound_port();
    let address = match service.entry {
        _ if is_behind_sidecar => Ipv4Addr::LOCALHOST,
        Entry::HostAddress => host,
        _ => Ipv4Addr::UNSPECIFIED,
    };
    let backlog = match service.habit {
        Habit::SmallQueue { backlog } => backlog,
        _ => USUAL_BACKLOG,
    };
    let listener = listen((address, instance.application_port()).into(), backlog)?;

    // The relay ends with the application, so that a stopped instance refuses connections.
    let relay = (service.round_trip_ms > 0)
        .then(|| listen((host, instance.relay_port()).into(), USUAL_BACKLOG))
        .transpose()?;
    let relayed_port = if is_behind_sidecar {
        instance.inbound_port()
    } else {
        instance.application_port()
    };
    println!("{LISTENING}");

    tokio::select! {
        result = serve(listener, &application) => result?,
        result = relay::serve(relay, (host, relayed_port).into(), service.round_trip_ms) => result?,
        _ = terminate.recv() => {}
    }

    application.stopping.cancel();
    application.in_flight.close();
    application.in_flight.wait().await;
    tokio::time::sleep(Duration::from_millis(LINGER_MS + service.round_trip_ms)).await;
    Ok(())
}

async fn serve(listener: TcpListener, application: &Application) -> Result<(), Error> {
    match application.service.protocol {
        Protocol::Tcp => tcp::serve(listener, application).await,
        Protocol::Http1 | Protocol::Grpc => http::serve(listener, application).await,
    }
}

/// The way to the service that this one calls: its own sidecar, or HAProxy.
fn dependency(
    world: &'static World,
    position: usize,
    instance: Instance,
    addresses: &[Ipv4Addr],
) -> Result<Front, Error> {
    let proxy = match instance.side {
        Side::Ours => (Ipv4Addr::LOCALHOST, instance.dependency_port()),
        Side::Plain => (addresses[CLIENTS_HOST], Side::Plain.front_port(position)),
    };
    Front::new(
        &world.services[position],
        Route::Quick,
        Way::Proxy(proxy.into()),
    )
}

fn listen(address: SocketAddr, backlog: u32) -> std::io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    // Accepted connections inherit this.
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    socket.listen(backlog)
}
