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

use crate::tally::Way;
use crate::{Error, stage, told};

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

    pub(crate) fn words(self) -> &'static str {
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
    /// The calls so far, by kind of caller.
    arrived: Mutex<[u64; 2]>,
}

/// Serves until SIGTERM.
pub(crate) async fn run(id: &str) -> Result<(), Error> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(axum::serve(listener, router(id)).into_future());

    let version = if id == stage::RELEASED { "2" } else { "1" };
    let client = Client::from_env()?;
    let me = client
        .register(
            Service::new(stage::SERVICE)
                .id(id)
                .address("127.0.0.1")
                .port(port)
                .tags(["demo"])
                .meta("version", version)
                .ttl(TTL),
        )
        .await?;
    let mut line = serde_json::json!({"id": id, "port": port}).to_string();
    line.push('\n');
    std::io::stdout().write_all(line.as_bytes())?;

    let orphaned = async {
        let mut stdin = tokio::io::stdin();
        let mut part = [0; 64];
        while stdin.read(&mut part).await.is_ok_and(|count| count > 0) {}
    };
    tokio::select! {
        () = told() => {}
        () = orphaned => {}
    }
    // The demo stops its instances after the last call, so there is none to wait for.
    let _ = me
        .drain(Drain {
            settle: Duration::ZERO,
            grace: Duration::from_secs(1),
        })
        .await;
    client.shutdown().await;
    // The blocked read of standard input would keep the runtime from ending.
    std::process::exit(0);
}

fn router(id: &str) -> Router {
    let arrived = async |State(shared): State<Arc<Shared>>| {
        serde_json::json!(*shared.arrived.lock()).to_string()
    };
    let mut router = Router::new()
        .route("/", get(hello))
        .route("/arrived", get(arrived));
    for behavior in [Behavior::Works, Behavior::Fails, Behavior::Hangs] {
        let select = move |State(shared): State<Arc<Shared>>| async move {
            *shared.behavior.lock() = behavior
        };
        router = router.route(behavior.path(), put(select));
    }
    let shared = Shared {
        id: id.to_owned(),
        behavior: Mutex::new(Behavior::Works),
        arrived: Mutex::default(),
    };
    router.with_state(Arc::new(shared))
}

async fn hello(State(shared): State<Arc<Shared>>, headers: HeaderMap) -> Response {
    let way = if headers.contains_key(BY_SDK) {
        Way::Sdk
    } else {
        Way::Sidecar
    };
    shared.arrived.lock()[way as usize] += 1;
    let behavior = *shared.behavior.lock();
    match behavior {
        Behavior::Works => (
            [(HEADER, shared.id.clone())],
            format!("hello from {}\n", shared.id),
        )
            .into_response(),
        Behavior::Fails => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        Behavior::Hangs => std::future::pending().await,
    }
}
