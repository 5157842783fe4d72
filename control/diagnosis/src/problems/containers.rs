//! Judges what `callboard-sidecar docker` reports: the containers that it cannot register. Pure.

use super::problem::{Kind, Severity};
use super::report::Report;
use crate::traffic::TrafficReport;

const WARNING: (Severity, Kind) = (Severity::Warning, Kind::Container);

pub(super) fn judge(report: &mut Report, traffic: &TrafficReport) {
    for refusals in &traffic.container_hosts {
        let host = &refusals.host;
        for container in &refusals.refused {
            let subject = format!("container {} on {host}", container.name);
            let text = format!("is not registered: {}", container.reason);
            let remedy = "correct its labels, its ports or the token; SERVICE_IGNORE leaves it out";
            report.add(WARNING, subject, text, remedy);
        }

        if refusals.omitted > 0 {
            let text = format!("{} more are not registered", refusals.omitted);
            let remedy = "the log of `callboard-sidecar docker` names all";
            report.add(WARNING, format!("containers on {host}"), text, remedy);
        }
    }
}
