//! The callers: several for the SDK and for the sidecar, each with one call at a time at a steady
//! rate.
//!
//! The calls are idempotent, so the SDK and the sidecar repeat them at another instance after a 500
//! or a try that takes too long. A failed call is one that failed after these retries. `tally`
//! counts the calls.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard::balance::Policy;
use callboard::call::{HttpSettings, RetryPolicy};
use callboard::tower::HttpService;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::Error;
use crate::instance::{BY_SDK, HEADER};
use crate::stage::{Open, SERVICE};
use crate::tally::{Tally, Way};

/// The time limit of a call; exceeding it counts as a failure.
const CALL_LIMIT: Duration = Duration::from_secs(10);

/// The time limit of one try.
const TRY_LIMIT: Duration = Duration::from_millis(500);
/// The tries of a call: enough for every broken instance, and for a machine that stalls.
const TRIES: usize = 8;
/// The status after which a call is repeated.
const REPEATED: u16 = 500;

/// The configuration by which the sidecar repeats calls as the SDK does.
pub(crate) fn sidecar_configuration() -> serde_json::Value {
    let try_timeout = format!("{}ms", TRY_LIMIT.as_millis());
    serde_json::json!({"calls": {"attempts": TRIES, "retry_statuses": [REPEATED], "try_timeout": try_timeout}})
}

/// Starts the callers. After `stop`, each finishes its current call.
pub(crate) fn start(
    open: &Open,
    callers: u32,
    every: Duration,
    tally: &Arc<Tally>,
    stop: &CancellationToken,
) -> Result<JoinSet<()>, Error> {
    let retry = RetryPolicy {
        attempts_max: TRIES,
        on_statuses: vec![REPEATED],
        per_try_timeout: Some(TRY_LIMIT),
        ..RetryPolicy::default()
    };
    let settings = HttpSettings {
        retry,
        ..HttpSettings::default()
    };
    let sdk = open
        .client
        .http_with(SERVICE, Policy::default(), settings, Arc::default())?;
    let mut tasks = JoinSet::new();
    for caller in 0..callers {
        // Spread over the interval, so that the load is even.
        let first = Instant::now() + every * caller / callers;
        for way in [Way::Sdk, Way::Sidecar] {
            let mut caller = match way {
                Way::Sdk => Caller::Sdk(sdk.clone()),
                Way::Sidecar => Caller::Plain(Plain::new(&open.upstream)),
            };
            let tally = Arc::clone(tally);
            let stop = stop.clone();
            tasks.spawn(async move {
                let mut pace = interval_at(first, every);
                // A delayed caller does not catch up with a burst.
                pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
                while stop.run_until_cancelled(pace.tick()).await.is_some() {
                    let outcome = match timeout(CALL_LIMIT, caller.call()).await {
                        Ok(outcome) => outcome.map_err(|error| error.to_string()),
                        Err(_) => Err(format!("no response within {CALL_LIMIT:?}")),
                    };
                    tally.count(way, outcome);
                }
            });
        }
    }
    Ok(tasks)
}

/// Whether the sidecar is ready.
pub(crate) async fn is_ready(admin: &str) -> bool {
    matches!(Plain::new(admin).get("/ready").await, Ok((head, _)) if head.status() == StatusCode::OK)
}

enum Caller {
    Sdk(HttpService<Empty<Bytes>>),
    Plain(Plain),
}

impl Caller {
    /// Makes a call and returns the id of the instance that responded.
    async fn call(&mut self) -> Result<String, Error> {
        match self {
            Caller::Sdk(service) => {
                let answer = service
                    .clone()
                    .oneshot(
                        Request::get("/")
                            .header(BY_SDK, "true")
                            .body(Empty::new())?,
                    )
                    .await?;
                let (head, body) = answer.into_parts();
                body.collect().await?;
                who(&Response::from_parts(head, ()))
            }
            Caller::Plain(plain) => who(&plain.get("/").await?.0),
        }
    }
}

fn who(answer: &Response<()>) -> Result<String, Error> {
    if !answer.status().is_success() {
        return Err(format!("responded with {}", answer.status()).into());
    }
    let header = answer
        .headers()
        .get(HEADER)
        .ok_or("the response does not contain the id of the instance")?;
    Ok(header.to_str()?.to_owned())
}

/// An HTTP client without discovery, balancing and retries, as in an application with a sidecar.
pub(crate) struct Plain {
    address: String,
    connection: Option<SendRequest<Empty<Bytes>>>,
}

impl Plain {
    pub(crate) fn new(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            connection: None,
        }
    }

    pub(crate) async fn get(&mut self, path: &str) -> Result<(Response<()>, Bytes), Error> {
        self.send(Method::GET, path).await
    }

    /// Sends a request without a body, on the connection of the previous call if it is still open.
    pub(crate) async fn send(
        &mut self,
        method: Method,
        path: &str,
    ) -> Result<(Response<()>, Bytes), Error> {
        let mut kept = self.connection.take();
        if let Some(sender) = &mut kept
            && sender.ready().await.is_err()
        {
            // The server closed the idle connection; nothing was sent on it.
            kept = None;
        }
        let mut sender = match kept {
            Some(sender) => sender,
            None => {
                let (sender, connection) =
                    handshake(TokioIo::new(TcpStream::connect(&self.address).await?)).await?;
                tokio::spawn(connection);
                sender
            }
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", &self.address)
            .body(Empty::new())?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        self.connection = Some(sender);
        Ok((Response::from_parts(head, ()), body))
    }
}
