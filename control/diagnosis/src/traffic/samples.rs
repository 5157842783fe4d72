//! Some failed and the slowest calls of the last five minutes, by service. Pure.
//!
//! Each minute has its own quota, so that the calls of an earlier incident do not keep those of the
//! present out.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use callboard_proto::acl::Resource;
use callboard_proto::api::traffic::{CallSample, ServiceCalls};
use callboard_proto::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rows::{OUTSIDE, may_read_caller, sample_size, shown_name};

/// How long a call is listed.
const RETENTION: Duration = Duration::from_secs(300);
const MINUTE: Duration = Duration::from_secs(60);
/// The maximum number of failed calls of a service in a minute.
const FAILED_MAX: usize = 20;
/// The maximum number of slow calls of a service in a minute.
const SLOW_MAX: usize = 20;
/// The maximum memory of the calls of one minute, in bytes.
const MINUTE_SIZE_MAX: usize = 8 << 20;
/// The memory of a service in a minute without its calls, in bytes.
const SERVICE_SIZE: usize = 256;

/// Sampled calls to a service.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SampledCalls {
    /// Some of the calls that failed or got no response, the newest first.
    pub failed: Vec<SampledCall>,
    /// The slowest of the other calls, the slowest first.
    pub slowest: Vec<SampledCall>,
    /// Whether calls were dropped because the leader's memory for them was full.
    pub incomplete: bool,
}

/// One call.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SampledCall {
    /// When it ended, by the leader's clock, in RFC 3339 format.
    pub time: String,
    /// The caller; `(outside)` if it is not known.
    pub caller: String,
    /// Whether the caller has no identity in the mesh and does not report its calls.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outside: bool,
    /// The ID of the instance. Empty if the call found none, or the token may not read its node.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its node.
    pub node: String,
    /// The method and the path without its values. Empty for a raw connection.
    pub route: String,
    /// The HTTP status; null without a response.
    pub status: Option<u16>,
    /// Why the call failed; null if it succeeded.
    pub cause: Option<String>,
    /// The time to the response headers or to the failure, in milliseconds.
    pub duration_ms: f64,
    /// The trace of the request's `traceparent`; null without one.
    #[serde(rename = "TraceID")]
    pub trace_id: Option<String>,
}

/// Which calls to a service are listed.
#[derive(Debug, Clone, Copy, Default)]
pub struct CallSelection<'a> {
    /// Only those of this caller.
    pub caller: Option<&'a str>,
    /// Only those to the instances with this ID.
    pub instance: Option<&'a str>,
    /// Only those whose route contains this text.
    pub route: Option<&'a str>,
}

/// The calls of all services, the oldest minute first.
#[derive(Debug, Default)]
pub(super) struct Samples(VecDeque<Minute>);

/// The calls to one service, as a copy that needs no lock.
#[derive(Debug)]
pub struct ServiceSamples {
    calls: Vec<Arc<Call>>,
    is_incomplete: bool,
    at: Instant,
}

#[derive(Debug)]
struct Minute {
    start: Instant,
    /// By name in lower case.
    services: HashMap<String, MinuteSamples>,
    size: usize,
    is_full: bool,
}

/// The calls to one service in one minute.
#[derive(Debug, Default)]
struct MinuteSamples {
    failed: Vec<Arc<Call>>,
    slow: Vec<Arc<Call>>,
}

#[derive(Debug)]
struct Call {
    caller: String,
    ended: Instant,
    sample: CallSample,
}

impl Samples {
    /// Moves the sampled calls out of a row, and keeps those that fit into their minute's quota.
    pub(super) fn take(&mut self, caller: &str, calls: &mut ServiceCalls, arrived: Instant) {
        let samples = std::mem::take(&mut calls.samples);
        if samples.is_empty() {
            return;
        }

        self.expire(arrived);
        let mut minute = match self.0.pop_back() {
            Some(last) if arrived < last.start + MINUTE => last,
            last => {
                self.0.extend(last);
                Minute::new(arrived)
            }
        };

        let service = calls.service.to_ascii_lowercase();
        for sample in samples {
            let age = Duration::from_millis(sample.age_ms.into());
            let call = Call {
                caller: caller.to_owned(),
                ended: arrived.checked_sub(age).unwrap_or(arrived),
                sample,
            };
            minute.add(&service, call);
        }
        self.0.push_back(minute);
    }

    pub(super) fn of(&mut self, service: &str, now: Instant) -> ServiceSamples {
        self.expire(now);
        let service = service.to_ascii_lowercase();
        let calls = self
            .0
            .iter()
            .filter_map(|minute| minute.services.get(&service))
            .flat_map(|samples| samples.failed.iter().chain(&samples.slow))
            .filter(|call| now < call.ended + RETENTION);
        ServiceSamples {
            calls: calls.cloned().collect(),
            is_incomplete: self.0.iter().any(|minute| minute.is_full),
            at: now,
        }
    }

    fn expire(&mut self, now: Instant) {
        self.0
            .retain(|minute| now < minute.start + MINUTE + RETENTION);
    }
}

impl Minute {
    fn new(start: Instant) -> Self {
        Self {
            start,
            services: HashMap::new(),
            size: 0,
            is_full: false,
        }
    }

    fn add(&mut self, service: &str, call: Call) {
        if self.size + call.size() > MINUTE_SIZE_MAX {
            self.is_full = true;
            return;
        }
        let samples = self.services.entry(service.to_owned()).or_insert_with(|| {
            self.size += SERVICE_SIZE + service.len();
            MinuteSamples::default()
        });

        self.size += call.size();
        let displaced = if call.sample.cause.is_some() {
            samples.add_failed(call)
        } else {
            samples.add_slow(call)
        };
        self.size -= displaced.map_or(0, |call| call.size());
    }
}

impl MinuteSamples {
    /// Returns the call that is dropped to make room: the oldest that a later one repeats, or else
    /// the oldest. So a flood of one failure does not push out a rare one.
    fn add_failed(&mut self, call: Call) -> Option<Arc<Call>> {
        self.failed.push(Arc::new(call));
        if self.failed.len() <= FAILED_MAX {
            return None;
        }

        let has_successor = |at: &usize| {
            let later = &self.failed[at + 1..];
            later.iter().any(|other| other.is_like(&self.failed[*at]))
        };
        let repeated = (0..FAILED_MAX).find(has_successor);
        Some(self.failed.remove(repeated.unwrap_or(0)))
    }

    /// Returns the fastest call if it is dropped to make room. That may be the new one.
    fn add_slow(&mut self, call: Call) -> Option<Arc<Call>> {
        let duration_us = call.sample.duration_us;
        let at = self
            .slow
            .partition_point(|other| other.sample.duration_us > duration_us);
        self.slow.insert(at, Arc::new(call));
        if self.slow.len() <= SLOW_MAX {
            return None;
        }
        self.slow.pop()
    }
}

impl Call {
    fn is_like(&self, other: &Self) -> bool {
        self.sample.cause == other.sample.cause
            && self.sample.route == other.sample.route
            && self.caller == other.caller
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.caller.len() + sample_size(&self.sample)
    }
}

impl ServiceSamples {
    /// Lists the selected calls of readable callers. `now` is the time at which they were copied.
    pub fn report(
        mut self,
        selection: CallSelection<'_>,
        now: SystemTime,
        may_read: impl Fn(Resource, &str) -> bool,
    ) -> SampledCalls {
        let mut report = SampledCalls {
            incomplete: self.is_incomplete,
            ..SampledCalls::default()
        };

        self.calls.sort_by_key(|call| Reverse(call.ended));
        for call in &self.calls {
            if !may_read_caller(&call.caller, &may_read) {
                continue;
            }
            let ended = now - self.at.duration_since(call.ended);
            let shown = SampledCall::new(call, ended, &may_read);
            if !selection.selects(&shown) {
                continue;
            }
            if shown.cause.is_some() {
                report.failed.push(shown);
            } else {
                report.slowest.push(shown);
            }
        }

        report
            .slowest
            .sort_by(|a, b| b.duration_ms.total_cmp(&a.duration_ms));
        report
    }
}

impl SampledCall {
    fn new(call: &Call, ended: SystemTime, may_read: impl Fn(Resource, &str) -> bool) -> Self {
        let mut sample = call.sample.clone();
        if !sample.id.is_empty() && !may_read(Resource::Node, &sample.node) {
            sample.id.clear();
            sample.node.clear();
        }
        Self {
            time: rfc3339::format_millis(ended).to_string(),
            caller: shown_name(&call.caller).to_owned(),
            outside: call.caller == OUTSIDE,
            id: sample.id,
            node: sample.node,
            route: sample.route,
            status: sample.status,
            cause: sample.cause,
            duration_ms: sample.duration_us as f64 / 1000.0,
            trace_id: sample.trace_id,
        }
    }
}

impl CallSelection<'_> {
    fn selects(&self, call: &SampledCall) -> bool {
        self.caller
            .is_none_or(|name| name.eq_ignore_ascii_case(&call.caller))
            && self.instance.is_none_or(|id| id == call.id)
            && self.route.is_none_or(|part| call.route.contains(part))
    }
}
