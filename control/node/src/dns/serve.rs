//! Starts the tasks of the DNS sockets and drains them when the node stops.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::tasks::Tasks;
use futures_util::future::BoxFuture;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use super::context::{Shared, ViewSource};
use super::counters::DnsCounters;
use super::lookup::Finder;
use super::options::DnsOptions;
use super::remote::Remote;
use super::view::RegistryView;
use super::{tcp, udp};

/// The maximum number of queries that wait for recursors.
const WAITING_MAX: usize = 1024;
/// The maximum number of tasks that read one UDP socket.
const READERS_MAX: usize = 4;
/// How long open queries may take when the node stops.
const DRAIN_MAX: Duration = Duration::from_secs(2);

/// Serves queries until `stop` is cancelled, then gives open ones `DRAIN_MAX` to finish.
pub fn serve(
    finder: Finder,
    options: DnsOptions,
    counters: Arc<DnsCounters>,
    udp: Vec<UdpSocket>,
    tcp: Vec<TcpListener>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let remote = Some(Arc::new(Remote::new(finder.clone())));
        let Finder { cluster, acl, .. } = finder;
        let source = move || {
            let registry = cluster.registry();
            let access = acl.dns_access(&registry);
            RegistryView {
                diverged: cluster.ensure_serving().is_err(),
                ..RegistryView::new(registry, access, &acl)
            }
        };
        serve_from(Arc::new(source), remote, options, counters, udp, tcp, stop).await;
    })
}

/// Serves DNS on the given sockets until `stop` is cancelled, then gives open queries `DRAIN_MAX`
/// to finish. `source` returns the present state of the registry, and `remote` looks up the names
/// for which that does not suffice.
pub(super) async fn serve_from(
    source: ViewSource,
    remote: Option<Arc<Remote>>,
    options: DnsOptions,
    counters: Arc<DnsCounters>,
    udp: Vec<UdpSocket>,
    tcp: Vec<TcpListener>,
    stop: CancellationToken,
) {
    let shared = Shared {
        source,
        remote,
        options: Arc::new(options),
        counters,
        waiting: Arc::new(Semaphore::new(WAITING_MAX)),
        tasks: TaskTracker::new(),
        stop: stop.clone(),
    };

    let readers = std::thread::available_parallelism()
        .map_or(1, usize::from)
        .min(READERS_MAX);
    let socket_tasks = Tasks::default();
    for socket in udp {
        // Several tasks read one socket. With SO_REUSEPORT and a socket each, a second process
        // could bind the same port unnoticed.
        let socket = Arc::new(socket);
        for _ in 0..readers {
            let shared = shared.clone();
            let socket = socket.clone();
            let read = move || udp::read(shared.clone(), socket.clone());
            socket_tasks.restarting("DNS over UDP", read);
        }
    }

    // All listeners share one limit of connections.
    let slots = Arc::new(Semaphore::new(shared.options.connections_max));
    for listener in tcp {
        let shared = shared.clone();
        let listener = Arc::new(listener);
        let slots = slots.clone();
        let accept = move || tcp::accept(shared.clone(), listener.clone(), slots.clone());
        socket_tasks.restarting("DNS over TCP", accept);
    }

    // The sockets end first, so that no query begins while the open ones are awaited.
    stop.cancelled().await;
    socket_tasks.ended().await;
    shared.tasks.close();
    if tokio::time::timeout(DRAIN_MAX, shared.tasks.wait())
        .await
        .is_err()
    {
        warn!(
            left = shared.tasks.len(),
            "stopped before all open DNS queries completed"
        );
    }
}
