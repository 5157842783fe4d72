//! Serves the admin port: `/`, `/ready`, `/live`, `/metrics`, `/upstreams`, `/config`,
//! `/certificates`, `/events`. Read-only apart from `drain`, on the main thread.
//!
//! Ready means: the application is registered, if configured, and every upstream has an instance to
//! call, unless it may start empty. Run by `server`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use callboard::mesh::Mesh;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::RwLock;
use serde_json::Value;
use tokio::sync::{Semaphore, watch};

use super::drain::DrainHooks;
use super::events::Events;
use super::response::{Body, json, text};
use super::state;
use crate::clients::request_body::RequestBody;
use crate::ports::socket::Listener;
use crate::registration::RegistrationState;
use crate::telemetry::scrape::{Scrape, TEXT_FORMAT};
use crate::upstreams::directory::Directory;
use crate::worker::{ShutdownPhase, Worker};

/// Connections served at once; further ones wait.
const CONNECTIONS_MAX: usize = 64;
/// The time limit for a request head, and for an idle connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// The data behind the admin port.
pub(crate) struct Admin {
    /// The open services.
    pub(crate) directory: Arc<Directory>,
    /// The workers.
    pub(crate) workers: Vec<Arc<Worker>>,
    /// The local application's registration.
    pub(crate) registration: RegistrationState,
    /// The phase of the shutdown.
    pub(crate) phase: watch::Receiver<ShutdownPhase>,
    /// User events, for the local application.
    pub(crate) events: Events,
    /// The hooks of a pod, if they are on.
    pub(crate) hooks: Option<DrainHooks>,
    /// The settings in effect.
    pub(crate) settings: Arc<RwLock<Value>>,
    /// The identity for mutual TLS, if there is one.
    pub(crate) mesh: Option<Mesh>,
}

impl Admin {
    /// Serves until it is dropped.
    pub(crate) async fn serve(self: Arc<Admin>, listener: Listener) {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            // The semaphore is never closed.
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
                return;
            };
            let (socket, is_local) = match listener.accept().await {
                Ok((socket, peer)) => (socket, peer.to_canonical().is_loopback()),
                Err(error) => {
                    tracing::warn!(
                        error = &error as &dyn std::error::Error,
                        "could not accept a connection on the admin port; retrying"
                    );
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            let admin = Arc::clone(&self);
            tokio::spawn(async move {
                let service = service_fn(move |request| {
                    let admin = Arc::clone(&admin);
                    let request = RequestBody::of(request, None);
                    async move { Ok::<_, Infallible>(admin.answer(&request, is_local).await) }
                });
                let mut builder = http1::Builder::new();
                builder
                    .timer(TokioTimer::new())
                    .header_read_timeout(HEADER_TIMEOUT);
                // A client that disconnects is not an error.
                let _ = builder
                    .serve_connection(TokioIo::new(socket), service)
                    .await;
                drop(permit);
            });
        }
    }

    async fn answer<B>(&self, request: &Request<B>, is_local: bool) -> Response<Body> {
        match (&self.hooks, request.method(), request.uri().path()) {
            (Some(hooks), &Method::POST, "/drain") => return hooks.begin(is_local).await,
            (Some(hooks), &Method::GET, "/drained") => return hooks.wait().await,
            (None, _, "/drain" | "/drained") => {
                return text(StatusCode::NOT_FOUND, "this path needs --drain-hooks\n");
            }
            _ => {}
        }
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return text(
                StatusCode::METHOD_NOT_ALLOWED,
                "method not allowed; use GET\n",
            );
        }
        match request.uri().path() {
            "/live" => text(StatusCode::OK, "live\n"),
            "/ready" => {
                let mut reasons = self.unready();
                // Not by default, because an application may wait for its sidecar before it
                // listens.
                let asks = request
                    .uri()
                    .query()
                    .is_some_and(|query| query.starts_with("application"));
                if asks && self.registration.is_critical() {
                    reasons.push("the application does not pass its checks".to_owned());
                }
                if reasons.is_empty() {
                    text(StatusCode::OK, "ready\n")
                } else {
                    text(StatusCode::SERVICE_UNAVAILABLE, reasons.join("\n") + "\n")
                }
            }
            "/" => {
                let page = state::page(
                    &self.upstreams(),
                    &self.unready(),
                    &self.certificates(),
                    &self.settings.read(),
                );
                let mut response = text(StatusCode::OK, page);
                response.headers_mut().insert(
                    CONTENT_TYPE,
                    HeaderValue::from_static("text/html; charset=utf-8"),
                );
                response
            }
            "/upstreams" => json(&self.upstreams()),
            "/config" => json(&*self.settings.read()),
            "/certificates" => json(&self.certificates()),
            "/metrics" => self.metrics(),
            "/events" if request.method() == Method::HEAD => text(
                StatusCode::METHOD_NOT_ALLOWED,
                "method not allowed; use GET\n",
            ),
            "/events" => {
                self.events
                    .answer(request.uri().query().unwrap_or_default())
                    .await
            }
            _ => text(
                StatusCode::NOT_FOUND,
                "not found; available: /, /ready, /live, /metrics, /upstreams, /config, \
                 /certificates, /events\n",
            ),
        }
    }

    /// The reasons why the sidecar is not ready; empty when it is.
    fn unready(&self) -> Vec<String> {
        let stopping = *self.phase.borrow() > ShutdownPhase::Serving;
        let stopping = stopping.then(|| "the sidecar is shutting down".to_owned());
        let upstreams = self.directory.upstreams();
        let upstreams = upstreams.iter().filter_map(|upstream| upstream.unready());
        stopping
            .into_iter()
            .chain(self.registration.unready())
            .chain(upstreams)
            .collect()
    }

    fn upstreams(&self) -> Vec<state::UpstreamState> {
        self.directory
            .upstreams()
            .iter()
            .map(|upstream| state::describe(upstream))
            .collect()
    }

    fn certificates(&self) -> Vec<state::CertificateState> {
        self.mesh
            .iter()
            .flat_map(Mesh::certificates)
            .map(state::CertificateState::from)
            .collect()
    }

    fn metrics(&self) -> Response<Body> {
        let scrape = Scrape {
            upstreams: self
                .directory
                .upstreams()
                .iter()
                .map(|upstream| upstream.view())
                .collect(),
            workers: self
                .workers
                .iter()
                .map(|worker| Arc::clone(&worker.counters))
                .collect(),
            log_dropped: self
                .workers
                .first()
                .map_or(0, |worker| worker.log.dropped()),
            ready: self.unready().is_empty(),
        };
        match scrape.into_text() {
            Ok(page) => {
                let mut response = text(StatusCode::OK, page);
                response
                    .headers_mut()
                    .insert(CONTENT_TYPE, HeaderValue::from_static(TEXT_FORMAT));
                response
            }
            Err(error) => text(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("encoding the metrics: {error}\n"),
            ),
        }
    }
}
