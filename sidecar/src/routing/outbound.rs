//! The shared outbound port: finds the upstream that a request names, in one of the forms of
//! `naming`.
//!
//! Each worker parses a name once and caches the result. Called by `listeners`.

use std::collections::HashMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use callboard::internal::ConnectorExt as _;
use callboard::internal::call::{Carried, ServerWatch};
use callboard::internal::name::{Host, HostError};
use http::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;

use super::naming;
use crate::clients::connection::ConnectionKind;
use crate::clients::request_body::RequestBody;
use crate::config::OutboundConfig;
use crate::forward::flow::Flow;
use crate::forward::link::Link;
use crate::forward::local_reply::ReplyFormat;
use crate::forward::report::Report;
use crate::forward::response_body::ResponseBody;
use crate::forward::target::InvalidTarget;
use crate::forward::{http as forward_http, target, tcp, tunnel};
use crate::outcome::Failure;
use crate::upstreams::directory::{Directory, OpenError};
use crate::upstreams::named::Named;
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::Client;

/// Cached names per worker. A full cache is cleared, which only costs parsing time.
const NAMES_MAX: usize = 4_096;

/// One worker's part of the shared outbound port.
pub(crate) struct Outbound {
    directory: Arc<Directory>,
    domain: String,
    pass_outside: bool,
    port: Option<u16>,
    worker: usize,
    names: Mutex<HashMap<Box<[u8]>, Arc<WorkerUpstream>>>,
}

/// Why no upstream was found for a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FindError {
    #[error(transparent)]
    Route(#[from] HostError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("{0}")]
    Malformed(InvalidTarget),
    #[error("the request names no service; begin its path with one, as in /users/7")]
    NoName,
    #[error("{0}; --outbound-pass-outside passes such requests on")]
    NotPassed(HostError),
    #[error("hosts outside the catalog are passed on only for clients on loopback")]
    RemoteClient,
}

impl FindError {
    /// Counts the request, and builds its response.
    pub(crate) fn local_reply(
        self,
        client: &Client,
        format: ReplyFormat,
    ) -> Response<ResponseBody> {
        let failure = self.failure();
        client.worker.counters.failed(failure);
        failure.local_reply(format, self)
    }

    fn failure(&self) -> Failure {
        match self {
            FindError::Route(HostError::Missing { .. }) | FindError::Malformed(_) => {
                Failure::BadRequest
            }
            FindError::Route(_) | FindError::NoName | FindError::NotPassed(_) => Failure::NoRoute,
            FindError::RemoteClient => Failure::Denied,
            FindError::Open(_) => Failure::TooManyServices,
        }
    }
}

impl Outbound {
    /// Creates the part of worker number `worker`. `port` is the number that was bound.
    pub(crate) fn new(
        directory: Arc<Directory>,
        config: &OutboundConfig,
        port: Option<u16>,
        worker: usize,
    ) -> Outbound {
        Outbound {
            directory,
            domain: config.domain.clone(),
            pass_outside: config.pass_outside,
            port,
            worker,
            names: Mutex::new(HashMap::new()),
        }
    }

    /// Finds the upstream that a request of `client` names. A name in its path is removed.
    pub(crate) fn find(
        &self,
        request: &mut Request<RequestBody>,
        client: IpAddr,
    ) -> Result<Arc<WorkerUpstream>, FindError> {
        let authority = naming::authority(request);
        // A malformed host with a slash must not find the name of a path.
        if !authority.starts_with(b"/")
            && let Some(upstream) = self.cached(authority)
        {
            return Ok(upstream);
        }
        // A missing host is left to `parse_host`, which has an error for it.
        if !authority.is_empty() {
            target::check(request).map_err(FindError::Malformed)?;
        }

        if naming::names_by_path(request, self.port) {
            let name = naming::take_first_segment(request).ok_or(FindError::NoName)?;
            // The slash keeps these keys apart from hosts, for which other rules apply.
            let key = format!("/{name}");
            return match self.cached(key.as_bytes()) {
                Some(upstream) => Ok(upstream),
                None => self.open(key.as_bytes(), naming::local_name(&name, &self.domain)?),
            };
        }

        match naming::service(&String::from_utf8_lossy(authority), &self.domain) {
            Ok(host) => self.open(authority, host),
            Err(foreign @ HostError::Foreign { .. }) => self.outside(request, client, foreign),
            Err(error) => Err(error.into()),
        }
    }

    fn cached(&self, name: &[u8]) -> Option<Arc<WorkerUpstream>> {
        let names = self.names.lock();
        let upstream = names.get(name)?;
        (!upstream.shared.is_retired()).then(|| Arc::clone(upstream))
    }

    /// Opens a service, and caches it under `name`.
    fn open(&self, name: &[u8], host: Host) -> Result<Arc<WorkerUpstream>, FindError> {
        let upstream = self
            .directory
            .get_or_open(&Named::Service(host), self.worker)?;

        let mut names = self.names.lock();
        if names.len() >= NAMES_MAX {
            names.clear();
        }
        names.insert(name.into(), Arc::clone(&upstream));
        Ok(upstream)
    }

    /// Finds the upstream for a host outside the catalog. It is not cached by name, because the
    /// client and the form of each request decide whether it may be used.
    fn outside(
        &self,
        request: &Request<RequestBody>,
        client: IpAddr,
        foreign: HostError,
    ) -> Result<Arc<WorkerUpstream>, FindError> {
        let Some(host) = naming::outside_host(request) else {
            return Err(foreign.into());
        };
        if !self.pass_outside {
            return Err(FindError::NotPassed(foreign));
        }
        // Otherwise every host of the network could use this one as an open proxy.
        if !client.to_canonical().is_loopback() {
            return Err(FindError::RemoteClient);
        }
        Ok(self
            .directory
            .get_or_open(&Named::Outside(host), self.worker)?)
    }

    /// Removes closed upstreams from the cache, and closes connections to removed instances.
    pub(crate) fn close_stale_connections(&self) {
        let mut names = self.names.lock();
        names.retain(|_, upstream| !upstream.shared.is_retired());
        for upstream in names.values() {
            upstream.close_stale_connections();
        }
    }
}

/// Handles one request for the upstream that it names.
pub(crate) async fn call(
    upstream: &Arc<WorkerUpstream>,
    client: &Client,
    request: Box<Request<RequestBody>>,
    report: &Report,
) -> Response<ResponseBody> {
    upstream.shared.touch(client.worker.ticks.load(Relaxed));
    if request.method() == Method::CONNECT {
        return connect(Arc::clone(upstream), client, request, report).await;
    }
    upstream.wait_for_protocol().await;
    forward_http::forward(upstream, client, request, report).await
}

/// Handles a `CONNECT` request on the shared outbound port: opens a tunnel to an instance of
/// `upstream`. It connects before it responds, so that a failure reaches the client as an error
/// response.
async fn connect(
    upstream: Arc<WorkerUpstream>,
    client: &Client,
    mut request: Box<Request<RequestBody>>,
    report: &Report,
) -> Response<ResponseBody> {
    let pick_request = upstream.shared.pick_for(client.address);
    let connector = &upstream.shared.connector;
    // The closure could run a handshake on each new connection. A tunnel needs none.
    let connecting = connector.connect_with(&pick_request, Some(client.address), |stream, _| {
        std::future::ready(Ok(Link::opened(stream, Bytes::new())))
    });
    let (mut server, mut picked) = match connecting.await {
        Ok(connected) => connected,
        Err(error) => {
            let failure = tcp::failure_of(&error);
            upstream.counters().failed(failure);
            return failure.local_reply(ReplyFormat::of(request.headers()), error);
        }
    };
    // `picked` counts the tunnel as in flight at its instance. Its latency is the time to connect.
    picked.answered();
    report.record_attempt(picked.member());

    // hyper releases the client's connection only after it has sent the response, so the tunnel
    // needs a task of its own.
    let upgrade = hyper::upgrade::on(&mut *request);
    let state = client.worker.connections.add(ConnectionKind::Tunnel);
    let worker = Arc::clone(&client.worker);
    client.worker.tasks.spawn(async move {
        let upgraded = match upgrade.await {
            Ok(upgraded) => upgraded,
            Err(error) => {
                tracing::debug!(
                    error = &error as &dyn std::error::Error,
                    "the client did not complete the tunnel"
                );
                return;
            }
        };

        let flow = Flow::new(&state, upstream.counters());
        let watch = ServerWatch::new(Arc::clone(picked.member()), Carried::Bytes);
        let links = [&mut Link::upgraded(upgraded), &mut server];
        let copying = pin!(tunnel::relay(links, &worker, &upstream, watch, &flow));
        // This runs the tunnel, and tells the balancer whether the instance has served it well.
        flow.watch(&mut picked, copying).await;
    });

    let mut response = Response::new(ResponseBody::empty());
    *response.status_mut() = StatusCode::OK;
    response
}
