//! An instance of the demo service: a small HTTP server that registers itself.
//!
//! The demo tells it over HTTP to fail or to hang, which does not affect its heartbeats.
//!
//! It prints a line of JSON once it is registered, and drains on SIGTERM or when its parent has
//! exited.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, put};
use callboard::{Client, Drain, Service};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use crate::caller_kind::{CallerKind, PerCaller};
use crate::{Error, deployment, stop_signal};

/// The response header with the id of the instance.
pub(crate) const HEADER: &str = "x-instance";
/// The request header that marks the calls of the SDK; the others come through the sidecar.
pub(crate) const BY_SDK: &str = "x-by-sdk";

/// The TTL. It is shorter than the default, so that a short demo shows the effect of a missing
/// heartbeat.
const TTL: Duration = Duration::from_secs(3);

/// What an instance does with a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Behavior {
    Works,
    Fails,
    Hangs,
}

impl Behavior {
    /// The path to which a PUT request selects it.
    pub(crate) fn path(self) -> &'static str {
        match self {
            Behavior::Works => "/work",
            Behavior::Fails => "/fail",
            Behavior::Hangs => "/hang",
        }
    }

    pub(crate) fn description(self) -> &'static str {
        match self {
            Behavior::Works => "works",
            Behavior::Fails => "returns 500",
            Behavior::Hangs => "hangs",
        }
    }
}

struct Shared {
    id: String,
    behavior: Mutex<Behavior>,
    /// The calls so far.
    arrived: Mutex<PerCaller<u64>>,
}

/// Runs one instance of the demo service, in a child process of the demo: an HTTP server that
/// registers itself as `id`. On SIGTERM, or when the demo's process ends, it deregisters and exits
/// the process. So it returns only on an error.
pub(crate) async fn run(id: &str) -> Result<(), Error> {
    // Serve before registering, so that callers can reach the instance as soon as they find it.
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(axum::serve(listener, router(id)).into_future());

    // One instance plays the new version in the demo's canary release.
    let version = if id == deployment::RELEASED { "2" } else { "1" };
    let service = Service::new(deployment::SERVICE)
        .id(id)
        .address("127.0.0.1")
        .port(port)
        .tags(["demo"])
        .meta("version", version)
        .ttl(TTL);
    let client = Client::from_env()?;
    let registered = client.register(service).await?;

    // The parent process waits for this line, which tells it the port and that the instance is
    // registered.
    writeln!(
        std::io::stdout(),
        "{}",
        serde_json::json!({"id": id, "port": port})
    )?;

    tokio::select! {
        () = stop_signal() => {}
        () = parent_exit() => {}
    }

    // The demo stops its instances after its last call, so callers need no time (`settle`) to
    // notice. The result is ignored, because the demo stops and deletes its registry next.
    let drain = Drain {
        settle: Duration::ZERO,
        grace: Duration::from_secs(1),
    };
    _ = registered.drain(drain).await;
    client.shutdown().await;

    // `parent_exit` may have left a blocking read of standard input, which cannot be cancelled. The
    // Tokio runtime would wait for it at shutdown, so exit directly.
    std::process::exit(0);
}

/// Waits until standard input ends. It is a pipe that the demo's process holds open.
async fn parent_exit() {
    let mut stdin = tokio::io::stdin();
    let mut buffer = [0; 64];
    while stdin.read(&mut buffer).await.is_ok_and(|count| count > 0) {}
}

fn router(id: &str) -> Router {
    let mut router = Router::new()
        .route("/", get(hello))
        .route("/arrived", get(arrived));
    for behavior in [Behavior::Works, Behavior::Fails, Behavior::Hangs] {
        router = router.route(behavior.path(), put(move |state| select(state, behavior)));
    }

    router.with_state(Arc::new(Shared {
        id: id.to_owned(),
        behavior: Mutex::new(Behavior::Works),
        arrived: Mutex::default(),
    }))
}

async fn arrived(State(shared): State<Arc<Shared>>) -> String {
    serde_json::json!(*shared.arrived.lock()).to_string()
}

async fn select(State(shared): State<Arc<Shared>>, behavior: Behavior) {
    *shared.behavior.lock() = behavior;
}

async fn hello(State(shared): State<Arc<Shared>>, headers: HeaderMap) -> Response {
    let kind = if headers.contains_key(BY_SDK) {
        CallerKind::Sdk
    } else {
        CallerKind::Sidecar
    };
    shared.arrived.lock()[kind] += 1;

    let behavior = *shared.behavior.lock();
    match behavior {
        Behavior::Works => {
            let body = format!("hello from {}\n", shared.id);
            ([(HEADER, shared.id.clone())], body).into_response()
        }
        Behavior::Fails => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        Behavior::Hangs => std::future::pending().await,
    }
}
