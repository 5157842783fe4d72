//! Judges the configuration that Envoy and gRPC clients have rejected.

use callboard_node::telemetry::{Rejection, RejectionReport};

use crate::doctor::finding::{Findings, Part};
use crate::sight::Sight;

pub(super) fn judge(findings: &mut Findings, seen: &Sight<RejectionReport>) {
    let (report, is_filtered) = match seen {
        Sight::Seen { value, is_filtered } => (value, *is_filtered),
        Sight::Denied(reason) | Sight::Failed(reason) => {
            return findings.skipped(Part::Calls, format!("xDS clients are not visible: {reason}"));
        }
    };
    for Rejection { node, client, resource, reason, .. } in &report.rejections {
        findings.failed(
            Part::Calls,
            format!("xDS client {client} at {node} rejected its {resource}: {reason}"),
            "Correct the config entry or the proxy's registration; until then the client keeps its earlier version",
        );
    }
    if is_filtered {
        let remedy = "Use a token with operator:read to see the reasons";
        findings.warning(Part::Calls, "xDS clients have rejected configuration", remedy);
    }
    for (server, reason) in &report.unknown {
        findings.skipped(Part::Calls, format!("the xDS clients of {server} are not visible: {reason}"));
    }
}
