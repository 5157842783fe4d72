//! Judges the scheduled snapshots of the leader.

use crate::datacenter::age;
use crate::doctor::finding::{Findings, Part};
use crate::doctor::node::NodeFacts;
use crate::sight::Sight;

pub(super) fn judge(findings: &mut Findings, node: &NodeFacts) {
    let report = match &node.snapshots {
        None => return,
        Some(Sight::Seen { value, .. }) => value,
        Some(Sight::Denied(_)) => {
            return findings.skipped(Part::Cluster, "the token may not read the state of snapshots (operator:read)");
        }
        Some(Sight::Failed(reason)) => {
            return findings.skipped(Part::Cluster, format!("the state of snapshots is unknown: {reason}"));
        }
    };
    let leader = &report.node;
    let Some(interval) = report.interval_seconds else {
        return match node.setting("SnapshotDirectory") {
            None => findings.skipped(Part::Cluster, "no snapshots are scheduled (snapshots.directory)"),
            Some(_) => findings.warning(
                Part::Cluster,
                format!("this node has snapshots.directory, but the leader {leader} does not, so none are saved"),
                "set it on every server, and restart them",
            ),
        };
    };
    let last = match report.age_seconds {
        Some(seconds) => format!("the last snapshot on {leader} is {} old", age(seconds as f64)),
        None => format!("{leader} has no snapshot"),
    };
    let remedy = format!("check the space and permissions of snapshots.directory on {leader}, and its log");
    match &report.error {
        Some(error) => findings.warning(Part::Cluster, format!("{last}; saving one failed: {error}"), remedy),
        // A second interval leaves time to write the next one.
        None if report.age_seconds.is_some_and(|seconds| seconds / 2 <= interval) => findings.ok(Part::Cluster, last),
        None => findings.warning(Part::Cluster, format!("{last}; one is due every {}", age(interval as f64)), remedy),
    }
}
