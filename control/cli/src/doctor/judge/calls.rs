//! Judges the calls that SDKs and sidecars report.

use callboard_node::problems::{Area, Calls, Report, Severity};

use crate::doctor::finding::{Findings, Part};

/// With a named service, the failing calls of another one are only a warning.
pub(super) fn judge(findings: &mut Findings, report: &Report, service: Option<&str>) {
    let mut problems = report
        .problems
        .iter()
        .filter(|problem| problem.area == Area::Calls)
        .peekable();
    if problems.peek().is_none() {
        return match report.calls.as_ref().map(Calls::text) {
            Some(Some(text)) => findings.ok(Part::Calls, text),
            Some(None) => findings.skipped(Part::Calls, "no calls of SDKs or sidecars are visible"),
            None => findings.skipped(Part::Calls, "no leader shows traffic summaries"),
        };
    }
    for problem in problems {
        let text = format!("{}: {}", problem.subject, problem.text);
        let is_asked = service.is_none_or(|name| name.eq_ignore_ascii_case(&problem.service));
        match problem.severity {
            Severity::Critical if is_asked => {
                findings.failed(Part::Calls, text, problem.remedy.as_str());
            }
            _ => findings.warning(Part::Calls, text, problem.remedy.as_str()),
        }
    }
}
