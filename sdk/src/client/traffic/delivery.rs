//! Sends summaries, and acts on the responses: when the next one is due, what it may contain, and
//! whether requests are marked as reported.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use callboard_proto::api::query::ReadOptions;
use callboard_proto::api::traffic::{ComparedService, INTERVAL_MS, TrafficReceipt, TrafficSummary};
use http::{Method, StatusCode};
use tracing::{debug, info, warn};

use super::limits::keep_totals;
use crate::error::{Error, chain};
use crate::registry::{Api, decode, encode};

/// The longest pause that a leader can ask for, in milliseconds.
const PAUSE_MAX_MS: u32 = 300_000;

/// What the registry has said about the summaries of one client.
pub(super) struct Delivery {
    /// The time until the next summary.
    pub(super) pause_ms: u32,
    /// The status with which the last summary was refused.
    refusal: Option<StatusCode>,
    /// The services whose versions a release compares, by their names in lower case.
    compared: HashMap<String, ComparedService>,
    marks_requests: Arc<AtomicBool>,
}

impl Delivery {
    pub(super) fn new(marks_requests: Arc<AtomicBool>) -> Self {
        Self {
            pause_ms: INTERVAL_MS,
            refusal: None,
            compared: HashMap::new(),
            marks_requests,
        }
    }

    /// Returns whether the token lacks the right to report. Then even an empty summary is worth
    /// sending, to learn when that ends.
    pub(super) fn is_forbidden(&self) -> bool {
        self.refusal == Some(StatusCode::FORBIDDEN)
    }

    pub(super) fn compared(&self, service: &str) -> Option<&ComparedService> {
        self.compared.get(&service.to_ascii_lowercase())
    }

    /// Sends a summary, unless the registry is Consul.
    pub(super) async fn deliver(&mut self, api: &Api, mut summary: TrafficSummary) {
        if !api.transport.is_callboard(api.request_timeout).await {
            self.marks_requests.store(false, Relaxed);
            return;
        }

        if self.is_forbidden() {
            keep_totals(&mut summary);
        }

        match send(api, &summary).await {
            Ok(receipt) => self.accepted(&receipt, &summary),
            Err(error) => self.failed(&error, &summary.caller),
        }
    }

    fn accepted(&mut self, receipt: &TrafficReceipt, summary: &TrafficSummary) {
        self.pause_ms = receipt.next_ms.clamp(INTERVAL_MS, PAUSE_MAX_MS);

        // Without a leader, a node responds without looking at the summary or the token.
        if receipt.stored {
            self.note_compared(receipt, summary);
            if self.refusal.take().is_some() {
                info!(
                    caller = summary.caller,
                    "traffic summaries are accepted again"
                );
            }
        }
        self.marks_requests.store(self.refusal.is_none(), Relaxed);
    }

    /// A receipt says nothing about the services that had no calls in its summary.
    fn note_compared(&mut self, receipt: &TrafficReceipt, summary: &TrafficSummary) {
        let served = summary.served.iter().map(|row| &row.calls);
        for calls in summary.services.iter().chain(served) {
            let service = calls.service.to_ascii_lowercase();
            if let Some(compared) = receipt
                .compared
                .iter()
                .find(|it| it.service == calls.service)
            {
                self.compared.insert(service, compared.clone());
            } else {
                self.compared.remove(&service);
            }
        }
    }

    /// Logs a failure. After a refusal, requests lose their mark, so that servers report them.
    fn failed(&mut self, error: &Error, caller: &str) {
        let status = error.status();
        let is_new = self.refusal != status;
        match status {
            Some(StatusCode::FORBIDDEN) if is_new => warn!(
                needs = format!("service:write on {caller:?}"),
                error = chain(error),
                "the token may not send traffic summaries, so top, doctor and releases miss the \
                 calls of this process; retrying"
            ),
            Some(StatusCode::BAD_REQUEST) if is_new => warn!(
                caller,
                error = chain(error),
                "the registry refuses the traffic summaries of this process; retrying"
            ),
            _ => debug!(error = chain(error), "traffic summary not delivered"),
        }

        // Any other failure may pass, and the servers cannot report either.
        if matches!(
            status,
            Some(StatusCode::FORBIDDEN | StatusCode::BAD_REQUEST)
        ) {
            self.refusal = status;
            self.marks_requests.store(false, Relaxed);
        }
    }
}

async fn send(api: &Api, summary: &TrafficSummary) -> Result<TrafficReceipt, Error> {
    let target = api.target("/v1/traffic", &ReadOptions::default());
    let doing = "PUT /v1/traffic";
    let body = encode(doing, summary)?;
    let response = api
        .transport
        .send_with_watches(&Method::PUT, &target, &body, api.request_timeout)
        .await?;
    decode(doing, &response.success(doing)?.body)
}
