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
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, timeout};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::Error;
use crate::caller_kind::CallerKind;
use crate::deployment::{Handles, SERVICE};
use crate::instance::{BY_SDK, HEADER};
use crate::tally::Tally;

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
    serde_json::json!({
        "calls": {"attempts": TRIES, "retry_statuses": [REPEATED], "try_timeout": try_timeout}
    })
}

fn sdk_settings() -> HttpSettings {
    let retry = RetryPolicy {
        attempts_max: TRIES,
        on_statuses: vec![REPEATED],
        per_try_timeout: Some(TRY_LIMIT),
        ..RetryPolicy::default()
    };
    HttpSettings {
        retry,
        ..HttpSettings::default()
    }
}

/// Starts this many callers of each kind. After `stop`, each finishes its current call.
pub(crate) fn start(
    handles: &Handles,
    callers: u32,
    every: Duration,
    tally: &Arc<Tally>,
    stop: &CancellationToken,
) -> Result<JoinSet<()>, Error> {
    let client = &handles.client;
    let sdk = client.http_with(SERVICE, Policy::default(), sdk_settings(), Arc::default())?;

    let mut tasks = JoinSet::new();
    for number in 0..callers {
        // Spread over the interval, so that the load is even.
        let first_call = Instant::now() + every * number / callers;
        let sidecar = PlainClient::new(&handles.upstream);

        for caller in [Caller::Sdk(sdk.clone()), Caller::Sidecar(sidecar)] {
            let pace = interval_at(first_call, every);
            tasks.spawn(caller.run(pace, Arc::clone(tally), stop.clone()));
        }
    }
    Ok(tasks)
}

/// Whether the sidecar is ready.
pub(crate) async fn is_ready(admin: &str) -> bool {
    let response = PlainClient::new(admin).get("/ready").await;
    response.is_ok_and(|(head, _)| head.status() == StatusCode::OK)
}

enum Caller {
    Sdk(HttpService<Empty<Bytes>>),
    Sidecar(PlainClient),
}

impl Caller {
    /// Makes a call at each tick of `pace` and counts it, until `stop`.
    async fn run(mut self, mut pace: Interval, tally: Arc<Tally>, stop: CancellationToken) {
        let kind = match self {
            Caller::Sdk(_) => CallerKind::Sdk,
            Caller::Sidecar(_) => CallerKind::Sidecar,
        };
        // A delayed caller does not catch up with a burst.
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);

        while stop.run_until_cancelled(pace.tick()).await.is_some() {
            let outcome = match timeout(CALL_LIMIT, self.call()).await {
                Ok(outcome) => outcome,
                Err(_elapsed) => Err(format!("no response within {CALL_LIMIT:?}").into()),
            };
            tally.count(kind, outcome);
        }
    }

    /// Makes a call and returns the id of the instance that responded.
    async fn call(&mut self) -> Result<String, Error> {
        let head = match self {
            Caller::Sdk(service) => {
                let request = Request::get("/")
                    .header(BY_SDK, "true")
                    .body(Empty::new())?;
                let (head, body) = service.clone().oneshot(request).await?.into_parts();
                body.collect().await?;
                Response::from_parts(head, ())
            }
            Caller::Sidecar(client) => client.get("/").await?.0,
        };
        responding_instance(&head)
    }
}

fn responding_instance(response: &Response<()>) -> Result<String, Error> {
    if !response.status().is_success() {
        return Err(format!("responded with {}", response.status()).into());
    }

    let header = response
        .headers()
        .get(HEADER)
        .ok_or("the response does not contain the id of the instance")?;
    Ok(header.to_str()?.to_owned())
}

/// An HTTP client without discovery, balancing and retries, as in an application with a sidecar.
pub(crate) struct PlainClient {
    address: String,
    connection: Option<SendRequest<Empty<Bytes>>>,
}

impl PlainClient {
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
        let mut sender = self.take_connection().await?;

        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", &self.address)
            .body(Empty::new())?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();

        // Only a connection whose response was read to its end can be used again.
        self.connection = Some(sender);
        Ok((Response::from_parts(head, ()), body))
    }

    async fn take_connection(&mut self) -> Result<SendRequest<Empty<Bytes>>, Error> {
        // An error means that the server closed the idle connection. Nothing was sent on it.
        if let Some(mut sender) = self.connection.take()
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }

        let stream = TcpStream::connect(&self.address).await?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(sender)
    }
}
