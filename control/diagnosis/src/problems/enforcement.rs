//! Judges the ways past the rules of a service: instances that do not enforce them, and open ports
//! beside the mesh.

use callboard_common::responses::enforcement::Enforcement;
use callboard_proto::condition::Cause;

use super::facts::Facts;
use super::problem::{Kind, Severity};
use super::read_result::ReadResult;
use super::report::Report;

pub(super) fn judge(report: &mut Report, facts: &Facts) {
    if let Some(ReadResult::Failed(reason)) = &facts.enforcement {
        report.unreadable(Severity::Warning, "the enforcement of rules", reason);
    }
    let services = facts.enforcement.as_ref().and_then(ReadResult::value);
    let services = services.map(Vec::as_slice).unwrap_or_default();

    for Enforcement { service, gaps, .. } in services {
        for gap in gaps {
            let subject = format!("service {service}");
            report
                .add(
                    (Severity::Critical, Kind::Unenforced),
                    subject,
                    &gap.text,
                    &gap.remedy,
                )
                .of_service(service);
        }
    }
    judge_open_ports(report, facts, services);
}

/// Adds a problem for each instance whose callers can bypass the mesh. In permissive mode they can
/// do so anyway.
fn judge_open_ports(report: &mut Report, facts: &Facts, services: &[Enforcement]) {
    for check in facts.catalog.conditions.caused_by(Cause::OpenPort) {
        let service = check.service.as_str();
        let is_permissive = services
            .iter()
            .any(|row| row.permissive && row.service.eq_ignore_ascii_case(service));
        let severity = if is_permissive {
            Severity::Warning
        } else {
            Severity::Critical
        };

        report
            .add(
                (severity, Kind::OpenPort),
                format!("{} on {}", check.instance, check.node),
                "its own port accepts callers without a certificate or an intention",
                "let it listen on 127.0.0.1; if a firewall closes the port, give its sidecar \
                 --allow-open-port",
            )
            .of_service(service)
            .on_node(check.node.as_str());
    }
}
