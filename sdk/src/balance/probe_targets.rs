//! Which endpoints a prober may probe, and how load reports that come with responses reach the pool
//! of probe results.
//!
//! When to probe is decided in `load`.

use std::sync::Arc;

use super::balancer::Balancer;
use super::endpoint_set::EndpointSet;
use super::guard::PickGuard;
use super::policy::{Draw, Policy, is_probed};
use crate::endpoint::Load;
use crate::snapshot::Snapshot;

/// Draws endpoints to probe, by weight, among those that a balancer picks from; for one snapshot.
pub struct ProbeTargets {
    set: EndpointSet,
    draw: Draw,
}

impl ProbeTargets {
    /// Draws a position and the port on which its endpoint responds to probes; `None` when the
    /// endpoint drawn has no such port.
    #[must_use]
    pub fn draw(&self, random: u64) -> Option<(usize, u16)> {
        let position = self.draw.draw(&self.set, random);
        let port = *self.snapshot().probe_ports().get(position)?;
        (port != 0).then_some((position, port))
    }

    /// Returns the snapshot whose positions are drawn.
    #[must_use]
    pub fn snapshot(&self) -> &Arc<Snapshot> {
        self.set.snapshot()
    }
}

impl Balancer {
    /// Returns the endpoints to probe; `None` when the policy does not use probes, or no endpoint
    /// responds to them.
    #[must_use]
    pub(crate) fn targets(&self) -> Option<ProbeTargets> {
        let Policy::Prequal { .. } = self.policy() else {
            return None;
        };
        let set = self.shared.current.load().localities.as_ref()?.set();
        is_probed(&set).then(|| ProbeTargets {
            draw: Draw::weighted(&set),
            set,
        })
    }

    /// Records the load that a server reported with its response.
    pub(crate) fn note_load(&self, picked: &PickGuard, load: Load) {
        let endpoint = picked.endpoint();
        let stats = picked.stats();
        let now_ms = stats.clock().exact();
        let snapshot = &self.shared.current.load().snapshot;

        // The report serves as a probe result too, unless the endpoint has left since the pick.
        let is_probed =
            matches!(self.policy(), Policy::Prequal { .. }) && endpoint.probe_port().is_some();
        if is_probed && let Some(position) = snapshot.position_of(endpoint) {
            snapshot.probe_pool().note(position, stats, load, now_ms);
        } else {
            stats.note_report(load, now_ms);
        }
    }
}
