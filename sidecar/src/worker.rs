//! One worker: a thread with a runtime of its own, and the state that its connections and requests
//! share.
//!
//! Nothing on the path of a request crosses to another worker. `listeners` runs it.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use callboard::internal::registration::DrainGate;
use http::HeaderValue;
use tokio_util::task::TaskTracker;

use crate::clients::browsers::BrowserGuard;
use crate::clients::capacity::Capacity;
use crate::clients::connection::{ConnectionState, ConnectionTracker};
use crate::clients::outside::OutsideConnection;
use crate::config::Config;
use crate::telemetry::access_log::AccessLog;
use crate::telemetry::metrics::WorkerCounters;
use crate::upstreams::tunnels::{ClosedPorts, Tunnels};

/// The steps of a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ShutdownPhase {
    /// Not accepting connections yet.
    Starting,
    /// Serving.
    Serving,
    /// Serving; every response asks its client to close the connection.
    Draining,
    /// No new connections; requests in flight finish.
    Closing,
    /// The remaining connections are closed.
    Aborting,
}

/// One worker.
pub(crate) struct Worker {
    /// Its metrics.
    pub(crate) counters: Arc<WorkerCounters>,
    /// Its client connections.
    pub(crate) connections: ConnectionTracker,
    /// Its TCP connections and tunnels.
    pub(crate) tunnels: Tunnels,
    /// Its tasks: connections and tunnels.
    pub(crate) tasks: TaskTracker,
    /// Sweeps since the start, used as a coarse clock.
    pub(crate) ticks: AtomicU64,
    /// The room for connections, shared by all workers.
    pub(crate) capacity: Arc<Capacity>,
    /// Whether responses ask their clients to close the connection.
    pub(crate) draining: AtomicBool,
    /// Whether the inbound port delivers no further requests, because the application or its
    /// upstreams are about to end.
    pub(crate) application_ending: AtomicBool,
    /// Decides about inbound requests while the last instance drains; shared by all workers.
    pub(crate) gate: DrainGate,
    /// Which ports are closed, so that their idle connections and quiet streams are ended.
    pub(crate) closed: ClosedPorts,
    /// Whether another process accepts the connections.
    pub(crate) replaced: AtomicBool,
    /// The access log, shared by all workers.
    pub(crate) log: Arc<AccessLog>,
    /// Whether traces are started, and which percentage of them is sampled.
    pub(crate) trace_sample: Option<u8>,
    /// Keeps web pages away from its local ports.
    pub(crate) browsers: BrowserGuard,
}

/// The client connection of a request.
#[derive(Clone)]
pub(crate) struct Client {
    /// The client's address.
    pub(crate) address: IpAddr,
    /// The same for `X-Forwarded-For`, formatted by the first request that needs it.
    pub(crate) address_text: OnceLock<HeaderValue>,
    /// The calling service, if its certificate was verified.
    pub(crate) caller: Option<callboard::mesh::Caller>,
    /// At the edge: the connection from outside.
    pub(crate) outside: Option<Arc<OutsideConnection>>,
    /// The port at which it has arrived, if web pages are kept away from that.
    pub(crate) guarded_port: Option<u16>,
    /// The worker that serves it.
    pub(crate) worker: Arc<Worker>,
    /// The state of the connection.
    pub(crate) state: Arc<ConnectionState>,
}

impl Worker {
    /// Builds the state of a worker, without starting its thread.
    pub(crate) fn new(
        config: &Config,
        capacity: Arc<Capacity>,
        log: Arc<AccessLog>,
        gate: DrainGate,
    ) -> Worker {
        let timeouts = &config.timeouts;
        Worker {
            counters: Arc::default(),
            connections: ConnectionTracker::new(timeouts.request_header, timeouts.idle),
            tunnels: Tunnels::default(),
            tasks: TaskTracker::new(),
            ticks: AtomicU64::new(0),
            capacity,
            draining: AtomicBool::new(false),
            application_ending: AtomicBool::new(false),
            gate,
            closed: ClosedPorts::default(),
            replaced: AtomicBool::new(false),
            log,
            trace_sample: config.trace_sample,
            browsers: BrowserGuard::new(config),
        }
    }
}
