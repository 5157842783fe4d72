//! The load: calls start at fixed times, regardless of earlier ones (an open-loop load).
//!
//! Three kinds alternate: a read through the SDK; a write through the SDK, which is a POST and must
//! never be repeated after it was sent; and a read through the sidecar by a plain HTTP client.
//! Latency counts from the scheduled start. A call counts for the fault during which it started.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use callboard::balance::{Endpoint, Policy};
use callboard::call::{HttpService, HttpSettings, RetryPolicy};
use callboard::watch::Catalog;
use http::{Method, Request};
use http_body_util::{BodyExt, Empty};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::chaos::Error;
use crate::chaos::stage::{SERVICE, Stage, TRY_MAX};

/// Calls started per second.
const RATE: u32 = 150;
/// The maximum number of concurrent calls. Reaching the limit counts as a failure, because the load
/// would no longer be open-loop.
const IN_FLIGHT_MAX: usize = 3000;
/// The time limit of a call.
const CALL_MAX: Duration = Duration::from_secs(10);
/// How many failure messages are kept.
const TEXTS_MAX: usize = 5;

/// The kind of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A GET through the SDK.
    Read,
    /// A POST through the SDK.
    Write,
    /// A GET through the sidecar.
    Sidecar,
}

/// The counts for one fault.
#[derive(Default)]
pub(crate) struct Tally {
    /// Calls started, by kind.
    pub(crate) calls: [u64; 3],
    /// Calls that failed after all retries, by kind.
    pub(crate) failed: [u64; 3],
    /// The first failure messages.
    pub(crate) texts: Vec<String>,
    /// The latency of each successful read, in microseconds.
    pub(crate) micros: Vec<u32>,
}

/// The running load.
pub(crate) struct Load {
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

struct Shared {
    sdk: HttpService<Empty<Bytes>>,
    sidecar: HttpService<Empty<Bytes>>,
    tally: Mutex<Arc<Mutex<Tally>>>,
    under_way: Arc<Semaphore>,
    ended: AtomicBool,
}

impl Load {
    /// Starts the load.
    pub(crate) fn start(stage: &Stage) -> Result<Self, Error> {
        let (host, port) = stage
            .upstream
            .rsplit_once(':')
            .ok_or("the sidecar's address has a port")?;
        // One endpoint and no retries: a plain client.
        let beside = Catalog::fixed([("sidecar", [Endpoint::new("sidecar", host, port.parse()?)])]);
        let plain = HttpSettings {
            retry: RetryPolicy::never(),
            ..HttpSettings::default()
        };
        let retry = RetryPolicy {
            per_try_timeout: Some(TRY_MAX),
            ..RetryPolicy::default()
        };
        let patient = HttpSettings {
            retry,
            ..HttpSettings::default()
        };
        let shared = Arc::new(Shared {
            sdk: stage
                .client
                .http_with(SERVICE, Policy::default(), patient, Arc::default())?,
            sidecar: HttpService::with(
                beside.balancer("sidecar", Policy::RoundRobin),
                plain,
                Arc::default(),
            ),
            tally: Mutex::default(),
            under_way: Arc::new(Semaphore::new(IN_FLIGHT_MAX)),
            ended: AtomicBool::new(false),
        });
        Ok(Self {
            task: tokio::spawn(Arc::clone(&shared).run()),
            shared,
        })
    }

    /// Ends the counts for one fault and returns them, after the last call that started in it has
    /// ended.
    pub(crate) async fn take_counts(&self) -> Tally {
        let mut tally = std::mem::take(&mut *self.shared.tally.lock());
        // Every call holds a reference to its counts, and the time limit bounds the wait.
        loop {
            match Arc::try_unwrap(tally) {
                Ok(last) => return last.into_inner(),
                Err(shared) => tally = shared,
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Stops the load; returns when no further call starts.
    pub(crate) async fn stop(self) {
        self.shared.ended.store(true, Relaxed);
        // A panic of the load shows in the counts.
        let _ = self.task.await;
    }
}

impl Shared {
    async fn run(self: Arc<Self>) {
        let begun = Instant::now();
        for turn in 0u32.. {
            if self.ended.load(Relaxed) {
                return;
            }
            let meant = begun + Duration::from_secs(1) * turn / RATE;
            sleep_until(meant).await;
            let kind = [Kind::Read, Kind::Write, Kind::Sidecar][turn as usize % 3];
            let tally = Arc::clone(&self.tally.lock());
            tally.lock().calls[kind as usize] += 1;
            let Ok(place) = Arc::clone(&self.under_way).try_acquire_owned() else {
                tally.lock().fail(
                    kind,
                    format!("more than {IN_FLIGHT_MAX} calls are in flight"),
                );
                continue;
            };
            let shared = Arc::clone(&self);
            tokio::spawn(async move {
                let outcome = match tokio::time::timeout(CALL_MAX, shared.call(kind)).await {
                    Ok(outcome) => outcome.map_err(|error| error.to_string()),
                    Err(_) => Err(format!("no response within {CALL_MAX:?}")),
                };
                let mut tally = tally.lock();
                match outcome {
                    Err(text) => tally.fail(kind, text),
                    Ok(()) if kind == Kind::Write => {}
                    Ok(()) => tally
                        .micros
                        .push(u32::try_from(meant.elapsed().as_micros()).unwrap_or(u32::MAX)),
                }
                drop(place);
            });
        }
    }

    async fn call(&self, kind: Kind) -> Result<(), Error> {
        let method = if kind == Kind::Write {
            Method::POST
        } else {
            Method::GET
        };
        let request = Request::builder()
            .method(method)
            .uri("/")
            .body(Empty::new())?;
        let service = if kind == Kind::Sidecar {
            &self.sidecar
        } else {
            &self.sdk
        };
        let (head, body) = service.send(request).await?.into_parts();
        let text = body.collect().await?.to_bytes();
        if head.status.is_success() {
            return Ok(());
        }
        Err(format!(
            "answered {}: {}",
            head.status,
            String::from_utf8_lossy(&text).trim()
        )
        .into())
    }
}

impl Tally {
    fn fail(&mut self, kind: Kind, text: String) {
        self.failed[kind as usize] += 1;
        if self.texts.len() < TEXTS_MAX {
            let name = ["read", "write", "sidecar"][kind as usize];
            self.texts.push(format!("{name}: {text}"));
        }
    }
}
