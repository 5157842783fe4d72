//! Keeps the instances of a host visible while its agent is replaced. Pure.
//!
//! A registry removes or fails a node when its agent stops, and a new agent begins with critical
//! checks. A copy of the host under another name is affected by neither.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use callboard_proto::bridge::Side;

use crate::hosts::{Host, Hosts};

/// The end of the name of a stand-in, and its origin in the metadata.
pub(super) const MOVING: &str = "moving";
/// How long a move may take.
pub(super) const LIFETIME: Duration = Duration::from_secs(120);
/// How long the host must be complete on both sides. A new agent takes some seconds to replace the
/// mirrored rows.
const SETTLING: Duration = Duration::from_secs(5);

/// Stand-ins by the names of their hosts.
pub(super) type StandIns = BTreeMap<String, StandIn>;

/// The copy of a moving host.
pub(super) struct StandIn {
    /// The last known state of the host.
    pub(super) host: Host,
    pub(super) from: Side,
    since: Instant,
    /// When the host was last seen incomplete.
    unsettled: Instant,
}

impl StandIn {
    pub(super) fn new(host: Host, from: Side, now: Instant) -> Self {
        Self {
            host,
            from,
            since: now,
            unsettled: now,
        }
    }

    /// The host under the name of its stand-in.
    pub(super) fn host(&self) -> Host {
        Host {
            name: format!("{}-{MOVING}", self.host.name),
            ..self.host.clone()
        }
    }

    /// Follows the host. Returns whether the stand-in is still needed.
    pub(super) fn follow(&mut self, name: &str, hosts: &[Hosts; 2], now: Instant) -> bool {
        let alive = |side: Side| hosts[side].get(name).filter(|host| host.is_alive());
        let mut is_settled = false;
        if let Some(arrived) = alive(self.from.other()) {
            is_settled = self.take_results(arrived)
                && hosts[self.from].get(name).is_some_and(Host::is_mirror);
        } else if let Some(host) = alive(self.from) {
            self.host = host.clone();
        }
        if !is_settled {
            self.unsettled = now;
        }
        now - self.unsettled < SETTLING && now - self.since < LIFETIME
    }

    /// Takes the results of the checks that the new agent has run. Returns whether it has all
    /// instances and results.
    fn take_results(&mut self, arrived: &Host) -> bool {
        let mut is_complete = self
            .host
            .services
            .keys()
            .all(|id| arrived.services.contains_key(id));
        for (id, check) in &mut self.host.checks {
            let Some(new) = arrived.checks.get(id) else {
                continue;
            };

            // A check that has not run yet is critical without an output. It keeps its old result.
            if new["Status"] == "critical"
                && new["Output"].is_null()
                && check["Status"] != "critical"
            {
                is_complete = false;
            } else {
                check.clone_from(new);
            }
        }
        is_complete
    }
}
