//! The services whose summaries were refused for lack of a permission, so that the tools can say
//! why their calls are missing. Pure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use callboard_proto::api::traffic::TrafficSummary;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of refused reporters that are remembered.
const REPORTERS_MAX: usize = 256;
/// The maximum number of services that are remembered for a reporter.
const SERVICES_MAX: usize = 16;
/// How long a refusal is listed.
const RETENTION: Duration = Duration::from_secs(330);
/// A process that has not tried again within this time may have been replaced by one whose
/// summaries are accepted.
const RETRIED_WITHIN: Duration = Duration::from_secs(75);

/// A service whose token may not report its calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RefusedReporter {
    /// The service on which the token lacks `service:write`.
    pub reporter: String,
    /// The services whose calls are missing; at most 16.
    pub services: Vec<String>,
}

impl RefusedReporter {
    /// What is missing and why, to follow the name of the reporter.
    #[must_use]
    pub fn sentence(&self) -> String {
        let calls = match self.services.as_slice() {
            [] => "its calls".to_owned(),
            [own] if *own == self.reporter => "the calls that it serves".to_owned(),
            services => format!("its calls to {}", services.join(", ")),
        };
        format!(
            "{calls} are not reported: its token lacks 'service:write' on {:?}",
            self.reporter
        )
    }
}

/// The last refusal of each reporter.
#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<String, Refusal>);

#[derive(Debug)]
struct Refusal {
    process: String,
    services: Vec<String>,
    at: Instant,
}

impl Refusals {
    /// Notes a refusal, unless the token may read none of the services. Such a token has made no
    /// calls, and must not be able to raise warnings.
    pub(super) fn note(
        &mut self,
        reporter: &str,
        process: &str,
        mut services: Vec<String>,
        now: Instant,
    ) {
        if services.is_empty() {
            return;
        }
        services.sort();
        services.dedup();
        services.truncate(SERVICES_MAX);

        self.0.retain(|_, refusal| now < refusal.at + RETENTION);
        if self.0.len() < REPORTERS_MAX || self.0.contains_key(reporter) {
            let refusal = Refusal {
                process: process.to_owned(),
                services,
                at: now,
            };
            self.0.insert(reporter.to_owned(), refusal);
        }
    }

    /// Ends the refusals that an accepted summary shows to be over.
    pub(super) fn accepted(&mut self, summary: &TrafficSummary, now: Instant) {
        let served = summary.served.iter().map(|row| &row.calls.service);
        for reporter in served.chain([&summary.caller]) {
            let is_over = self.0.get(reporter).is_some_and(|refusal| {
                refusal.process == summary.process || refusal.at + RETRIED_WITHIN <= now
            });
            if is_over {
                self.0.remove(reporter);
            }
        }
    }

    pub(super) fn list(&self, now: Instant) -> Vec<RefusedReporter> {
        self.0
            .iter()
            .filter(|(_, refusal)| now < refusal.at + RETENTION)
            .map(|(reporter, refusal)| RefusedReporter {
                reporter: reporter.clone(),
                services: refusal.services.clone(),
            })
            .collect()
    }
}
