//! The shared outbound port: selects the service by Host header, absolute URI or `CONNECT` target.
//!
//! An application uses it with `http_proxy=http://127.0.0.1:9100`. Each worker parses a name once
//! and caches the result. Called by `listeners`.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use callboard::name::{HostError, parse_host};
use http::header::HOST;
use http::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;

use crate::clients::connection::ConnectionKind;
use crate::clients::request_body::RequestBody;
use crate::forward::flow::Flow;
use crate::forward::link::Link;
use crate::forward::local_reply::ReplyFormat;
use crate::forward::report::Report;
use crate::forward::response_body::ResponseBody;
use crate::forward::target::InvalidTarget;
use crate::forward::{http as forward_http, target, tcp, tunnel};
use crate::outcome::Failure;
use crate::upstreams::directory::{Directory, OpenError};
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::Client;

/// Cached names per worker. A full cache is cleared, which only costs parsing time.
const NAMES_MAX: usize = 4_096;

/// One worker's part of the shared outbound port.
pub(crate) struct Outbound {
    directory: Arc<Directory>,
    domain: String,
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
            FindError::Route(_) => Failure::NoRoute,
            FindError::Open(_) => Failure::TooManyServices,
        }
    }
}

impl Outbound {
    /// Creates the part of worker number `worker`.
    pub(crate) fn new(directory: Arc<Directory>, domain: String, worker: usize) -> Outbound {
        Outbound {
            directory,
            domain,
            worker,
            names: Mutex::new(HashMap::new()),
        }
    }

    /// Finds the upstream that a request names.
    pub(crate) fn find(
        &self,
        request: &Request<RequestBody>,
    ) -> Result<Arc<WorkerUpstream>, FindError> {
        let authority = match request.uri().authority() {
            Some(authority) => authority.as_str().as_bytes(),
            None => request
                .headers()
                .get(HOST)
                .map_or(&b""[..], |host| host.as_bytes()),
        };

        if let Some(upstream) = self.names.lock().get(authority)
            && !upstream.shared.is_retired()
        {
            return Ok(Arc::clone(upstream));
        }

        // A missing host is left to `parse_host`, which has an error for it.
        if !authority.is_empty() {
            target::check(request).map_err(FindError::Malformed)?;
        }
        let host = parse_host(&String::from_utf8_lossy(authority), &self.domain)?;
        let upstream = self.directory.get_or_open(&host, self.worker)?;

        let mut names = self.names.lock();
        if names.len() >= NAMES_MAX {
            names.clear();
        }
        names.insert(authority.into(), Arc::clone(&upstream));
        Ok(upstream)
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
        let instance = Arc::clone(picked.member());
        let links = [&mut Link::upgraded(upgraded), &mut server];
        let copying = pin!(tunnel::relay(
            links,
            &worker,
            &upstream,
            instance.endpoint(),
            &flow
        ));
        // This runs the tunnel, and tells the balancer whether the instance has served it well.
        flow.watch(&mut picked, copying).await;
    });

    let mut response = Response::new(ResponseBody::empty());
    *response.status_mut() = StatusCode::OK;
    response
}
