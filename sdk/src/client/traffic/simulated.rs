//! A reporting process without a network and a registry, for simulations of the leader. Its calls
//! pass the same guards, logs and limits as real ones.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::api::traffic::{CallRoute, ComparedService, TrafficSummary};
use http::{HeaderMap, StatusCode};

use super::limits::limit_size;
use super::{Traffic, WatchBaseline};
use crate::balance::PickGuard;
use crate::call::head_failure;
use crate::endpoint::{CallRecord, OpenConnection};
use crate::snapshot::Snapshot;

/// Turns the calls to some snapshots into summaries.
#[derive(Default)]
pub struct SimulatedReporter {
    traffic: Traffic,
    baselines: HashMap<usize, WatchBaseline>,
}

impl SimulatedReporter {
    /// Makes a pick the attempt of a call to a route, which has waited for `earlier` attempts.
    pub fn begin(picked: &mut PickGuard, method: &str, path: &str, earlier: Duration) {
        picked.begin_call(CallRecord {
            route: CallRoute::new(method, path),
            earlier_us: earlier.as_micros().try_into().unwrap_or(u32::MAX),
            is_marked: true,
            ..CallRecord::default()
        });
    }

    /// Makes a pick a raw connection.
    pub fn connect(picked: &mut PickGuard) -> OpenConnection {
        picked.begin_call(CallRecord::default());
        picked.open_connection()
    }

    /// Notes that another attempt will follow.
    pub fn retry(picked: &mut PickGuard) {
        picked.label.record.is_retried = true;
    }

    /// Ends an attempt with a response.
    pub fn respond(mut picked: PickGuard, status: StatusCode, headers: &HeaderMap) {
        picked.label.record.respond(status, headers);
        picked.end(head_failure(status, headers, false));
    }

    /// Returns the calls since the last summary, without a caller, a process and a period.
    pub fn summarize(&mut self, snapshots: &[Arc<Snapshot>]) -> TrafficSummary {
        let mut summary = self.traffic.summarize(snapshots, &mut self.baselines);
        limit_size(&mut summary);
        summary
    }

    /// Follows what a receipt says about a service.
    pub fn set_compared(snapshot: &Snapshot, compared: Option<&ComparedService>) {
        snapshot.ejections().calls.set_compared(compared);
    }
}

impl std::fmt::Debug for SimulatedReporter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimulatedReporter").finish_non_exhaustive()
    }
}
