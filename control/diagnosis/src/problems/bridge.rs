//! Judges a move from Consul. Pure.

use callboard_common::responses::bridge::BridgeReport;

use super::problem::{Kind, Severity};
use super::read_result::ReadResult;
use super::report::Report;

/// Adds a problem if a migration from Consul needs an operator. Only the first that applies is
/// shown. The *bridge* is the process that connects both clusters during that *move*.
pub(super) fn judge(report: &mut Report, result: &ReadResult<BridgeReport>) {
    // A denial is not mentioned: the report already names the missing permission for the servers,
    // and few clusters have a move.
    if !matches!(result, ReadResult::Denied(_)) {
        report.note_optional("the move from Consul", result);
    }
    let Some(bridge) = result.value().filter(|bridge| bridge.moving) else {
        return;
    };

    let (severity, text, remedy) = if bridge.restored {
        (
            Severity::Warning,
            "a snapshot has brought a move from Consul; this cluster uses its own copy of keys, \
             locks and tokens, and does not contact Consul",
            "to go on with the move here: callboard bridge resume; in a copy of the cluster: \
             callboard bridge reset",
        )
    } else if !bridge.active && bridge.leader.is_empty() {
        (
            Severity::Warning,
            "the move from Consul has ended, but rows of the bridge are left",
            "repeat callboard bridge finish or callboard bridge abort",
        )
    } else if !bridge.active {
        (
            Severity::Critical,
            "a move from Consul is under way, but no bridge runs: mirrored hosts become critical, \
             and a revoked token stays valid on the other side",
            "start callboard bridge consul, or read its output",
        )
    } else if bridge.in_keys {
        (
            Severity::Critical,
            "the bridge runs a release that is too old for the servers: locks are refused",
            "stop it, and start callboard bridge consul with the release of the servers",
        )
    } else {
        return;
    };

    report.add((severity, Kind::Bridge), "bridge", text, remedy);
}
