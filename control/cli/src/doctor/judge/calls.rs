//! Judges the calls that SDKs and sidecars report.

use callboard_diagnosis::problems::{Area, Calls, Report, Severity};

use crate::doctor::finding::{Findings, Part};
use crate::traffic_text::{HOW_TO_REPORT, unreported, young_history};

/// The share of failed calls that is not called healthy. Among enough calls, it is a problem.
const DOUBTFUL_ERROR_SHARE: f64 = 0.01;

/// With a named service, the failing calls of another one are only a warning.
pub(super) fn judge(findings: &mut Findings, report: &Report, service: Option<&str>) {
    let problems: Vec<_> = report
        .problems
        .iter()
        .filter(|problem| problem.area == Area::Calls)
        .collect();
    match &report.calls {
        Some(calls) => coverage(findings, calls, service, problems.is_empty()),
        None if problems.is_empty() => {
            findings.skipped(Part::Calls, "no leader shows traffic summaries");
        }
        None => {}
    }

    if let Some(seconds) = report.calls.as_ref().and_then(|calls| calls.young_seconds) {
        findings.unseen(
            Part::Calls,
            young_history(seconds),
            "look again in two minutes",
        );
    }

    let is_named = |name: &str| service.is_some_and(|asked| asked.eq_ignore_ascii_case(name));
    let told: Vec<_> = problems
        .iter()
        .filter(|it| it.caused_by.is_empty() && !it.service.is_empty())
        .map(|it| &it.service)
        .collect();
    for problem in problems {
        // Only the named service has its own line if the cause of its problem has one.
        let is_elsewhere = !problem.caused_by.is_empty() && problem.caused_by != problem.service;
        let is_told = is_elsewhere || told.contains(&&problem.caused_by);
        if is_told && !(is_elsewhere && is_named(&problem.service)) {
            continue;
        }

        let text = format!("{}: {}", problem.subject, problem.text);
        let is_asked = service.is_none() || is_named(&problem.service);
        match problem.severity {
            Severity::Critical if is_asked => {
                findings.failed(Part::Calls, text, problem.remedy.as_str());
            }
            _ => findings.warning(Part::Calls, text, problem.remedy.as_str()),
        }
    }
}

/// Adds findings on how far the reported calls show that services work: calls that never end, the
/// success rate, and services whose calls are not reported. A good rate must not hide the latter.
/// `service` is the one that the user has named, and `is_well` says that the cluster reports no
/// problem with calls.
fn coverage(findings: &mut Findings, calls: &Calls, service: Option<&str>, is_well: bool) {
    let is_asked = |name: &&String| service.is_some_and(|asked| asked.eq_ignore_ascii_case(name));
    if let Some(name) = calls.waiting.iter().find(is_asked) {
        let text = format!("calls to {name} begin, but none has ended in the last seconds");
        let hint = "unless its calls take long, it hangs; they count as failed at their timeout";
        findings.unseen(Part::Calls, text, hint);
        return;
    }

    let mut missing = calls.unreported.clone();
    missing.retain(|name| service.is_none_or(|asked| asked.eq_ignore_ascii_case(name)));
    let is_asked_missing = service.is_some() && !missing.is_empty();

    match calls.text() {
        Some(text) if is_well && !is_asked_missing => {
            // One or two failures raise no problem, even if they are all the calls that there were.
            if calls.error_share >= DOUBTFUL_ERROR_SHARE {
                let text = format!("{text}: too few or too brief failures for a problem");
                findings.unseen(
                    Part::Calls,
                    text,
                    "`callboard calls SERVICE` lists the failed ones",
                );
            } else {
                findings.ok(Part::Calls, text);
            }
        }
        None if is_well && missing.is_empty() => {
            let text = "no calls of SDKs or sidecars are visible";
            findings.unseen(Part::Calls, text, HOW_TO_REPORT);
        }
        _ => {}
    }
    if !missing.is_empty() {
        findings.unseen(Part::Calls, unreported(&missing), HOW_TO_REPORT);
    }
}
