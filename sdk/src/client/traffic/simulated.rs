//! A reporting process without a network and a registry, for simulations of the leader. Its calls
//! pass the same guards, logs and limits as real ones.

use std::collections::HashMap;
use std::sync::Arc;

use callboard_proto::api::traffic::{CallRoute, ComparedService, TrafficSummary};
use http::{HeaderMap, StatusCode};

use super::limits::limit_size;
use super::{Traffic, WatchBaseline};
use crate::balance::PickGuard;
use crate::call::head_failure;
use crate::endpoint::CallRecord;
use crate::snapshot::Snapshot;

/// Turns the calls to some snapshots into summaries.
#[derive(Default)]
pub struct SimulatedReporter {
    traffic: Traffic,
    baselines: HashMap<usize, WatchBaseline>,
}

impl SimulatedReporter {
    /// Makes a pick the call of a route.
    pub fn begin(picked: &mut PickGuard, method: &str, path: &str) {
        picked.begin_call(CallRecord {
            route: CallRoute::new(method, path),
            is_marked: true,
            ..CallRecord::default()
        });
    }

    /// Ends a call with a response.
    pub fn respond(mut picked: PickGuard, status: StatusCode) {
        picked.label.record.status = Some(status.as_u16());
        picked.end(head_failure(status, &HeaderMap::new(), false));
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
