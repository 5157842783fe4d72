//! Serves the admin port: `/`, `/ready`, `/live`, `/metrics`, `/upstreams`, `/config`,
//! `/certificates`, `/events`, `/requests`. Read-only apart from `drain`, on the main thread.
//!
//! Ready means: the application is registered, if configured, and every upstream has an instance to
//! call, unless it may start empty. Run by `server`.

use std::sync::Arc;

use callboard::mesh::Mesh;
use callboard_proto::prometheus;
use http::{Method, Request, Response, StatusCode};
use parking_lot::RwLock;
use serde_json::Value;
use tokio::sync::watch;

use super::drain::DrainHooks;
use super::events::Events;
use super::response::{Body, json, text, with_type};
use super::{live, port, requests, state};
use crate::clients::browsers::BrowserGuard;
use crate::clients::capacity::Capacity;
use crate::clients::limits::Limit;
use crate::clients::request_body::RequestBody;
use crate::edge::status::EdgeStatus;
use crate::ports::socket::Listener;
use crate::registration::{ApplicationReadiness, Liveness};
use crate::telemetry::access_log::AccessLog;
use crate::telemetry::scrape::Scrape;
use crate::upstreams::directory::Directory;
use crate::worker::{ShutdownPhase, Worker};

/// The data behind the admin port.
pub(crate) struct Admin {
    /// The open services.
    pub(crate) directory: Arc<Directory>,
    /// The workers.
    pub(crate) workers: Vec<Arc<Worker>>,
    /// Their room for connections.
    pub(crate) capacity: Arc<Capacity>,
    /// The local application's registration.
    pub(crate) registration: ApplicationReadiness,
    /// The probe of that application.
    pub(crate) liveness: Liveness,
    /// The phase of the shutdown.
    pub(crate) phase: watch::Receiver<ShutdownPhase>,
    /// User events, for the local application.
    pub(crate) events: Events,
    /// The access log, shared by all workers.
    pub(crate) log: Arc<AccessLog>,
    /// The hooks of a pod, if they are on.
    pub(crate) hooks: Option<DrainHooks>,
    /// The settings in effect.
    pub(crate) settings: Arc<RwLock<Value>>,
    /// The identity for mutual TLS, if there is one.
    pub(crate) mesh: Option<Mesh>,
    /// The state of the edge, if there is one.
    pub(crate) edge: Option<watch::Receiver<EdgeStatus>>,
}

impl Admin {
    /// Serves until it is dropped.
    pub(crate) async fn serve(self: Arc<Admin>, listener: Listener, browsers: BrowserGuard) {
        let respond = move |request: Request<RequestBody>| {
            let admin = Arc::clone(&self);
            async move { admin.respond(&request).await }
        };
        match port::serve(&listener, browsers, respond).await {}
    }

    /// Serves one request to the admin port.
    async fn respond<B>(&self, request: &Request<B>) -> Response<Body> {
        let method = request.method();
        let path = request.uri().path();
        let query = request.uri().query().unwrap_or_default();

        // The `preStop` hooks of a Kubernetes pod call these two paths: `/drain` starts the drain,
        // and `/drained` waits for it. They precede the method check, because `/drain` takes a
        // POST.
        if let Some(hooks) = &self.hooks {
            match (method, path) {
                (&Method::POST, "/drain") => return hooks.begin().await,
                (&Method::GET, "/drained") => return hooks.wait().await,
                _ => {}
            }
        } else if matches!(path, "/drain" | "/drained") {
            return text(StatusCode::NOT_FOUND, "this path needs --drain-hooks\n");
        }
        if !matches!(*method, Method::GET | Method::HEAD) {
            return method_not_allowed();
        }

        match path {
            "/live" => live::respond(&self.liveness, query).await,
            "/ready" => self.ready(query),
            "/" => self.status_page(),
            "/upstreams" => json(&self.upstreams()),
            "/config" => json(&*self.settings.read()),
            "/certificates" => json(&self.certificates()),
            "/metrics" => self.metrics(),
            "/events" | "/requests" if method == Method::HEAD => method_not_allowed(),
            "/events" => self.events.respond(query).await,
            "/requests" => requests::respond(&self.log, query),
            _ => text(
                StatusCode::NOT_FOUND,
                "not found; available: /, /ready, /live, /metrics, /upstreams, /config, \
                 /certificates, /events, /requests\n",
            ),
        }
    }

    /// `GET /ready`: status 200, or 503 with the reasons.
    fn ready(&self, query: &str) -> Response<Body> {
        let mut reasons = self.unready();
        // The checks count only on request, because an application may wait for its sidecar before
        // it listens.
        if query.starts_with("application") && self.registration.is_critical() {
            reasons.push("the application does not pass its checks".to_owned());
        }

        if reasons.is_empty() {
            text(StatusCode::OK, "ready\n")
        } else {
            text(StatusCode::SERVICE_UNAVAILABLE, reasons.join("\n") + "\n")
        }
    }

    /// `GET /`.
    fn status_page(&self) -> Response<Body> {
        let page = state::page(
            &self.upstreams(),
            &self.unready(),
            &self.certificates(),
            &self.settings.read(),
        );
        with_type(StatusCode::OK, "text/html; charset=utf-8", page)
    }

    /// The reasons why the sidecar is not ready; empty when it is.
    fn unready(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        if *self.phase.borrow() > ShutdownPhase::Serving {
            reasons.push("the sidecar is shutting down".to_owned());
        }
        let upstreams = self.directory.upstreams();
        reasons.extend(self.registration.unready());
        reasons.extend(
            self.edge
                .as_ref()
                .and_then(|edge| edge.borrow().unready.clone()),
        );
        if self
            .edge
            .as_ref()
            .is_some_and(|edge| edge.borrow().lacks_certificate)
        {
            reasons.push("the edge has no valid certificate".to_owned());
        }
        reasons.extend(upstreams.iter().filter_map(|upstream| upstream.unready()));
        reasons
    }

    fn upstreams(&self) -> Vec<state::UpstreamState> {
        self.directory
            .upstreams()
            .iter()
            .map(|upstream| state::describe(upstream))
            .collect()
    }

    fn certificates(&self) -> Vec<state::CertificateState> {
        let of_mesh = self.mesh.iter().flat_map(Mesh::certificates);
        let mut all: Vec<_> = of_mesh.map(state::CertificateState::from).collect();
        if let Some(edge) = &self.edge {
            let status = edge.borrow();
            all.extend(status.certificates.iter().map(|(_, it)| (&**it).into()));
        }
        all
    }

    /// `GET /metrics`.
    fn metrics(&self) -> Response<Body> {
        let upstreams = self.directory.upstreams();
        let counters = self
            .workers
            .iter()
            .map(|worker| Arc::clone(&worker.counters));
        let scrape = Scrape {
            upstreams: upstreams.iter().map(|upstream| upstream.view()).collect(),
            workers: counters.collect(),
            limits: Limit::ALL
                .map(|limit| (limit, self.capacity.reached.times(limit)))
                .into(),
            log_dropped: self.log.dropped(),
            ready: self.unready().is_empty(),
        };

        with_type(StatusCode::OK, prometheus::CONTENT_TYPE, scrape.into_text())
    }
}

fn method_not_allowed() -> Response<Body> {
    text(
        StatusCode::METHOD_NOT_ALLOWED,
        "method not allowed; use GET\n",
    )
}
