//! Prints the findings as text.

use super::finding::{Findings, Outcome, Part};
use crate::terminal::{Terminal, Tone};

/// The column at which the text of a finding begins.
const INDENT: usize = 8;

/// Formats the findings of `doctor` under a heading for each examined part, with their remedies and
/// a conclusion.
pub(super) fn screen(findings: &Findings, terminal: &Terminal) -> String {
    let mut out = String::new();
    let mut last = None;
    for (place, finding) in findings.0.iter().enumerate() {
        if last != Some(finding.part) {
            let gap = if last.is_some() { "\n" } else { "" };
            out.push_str(&format!(
                "{gap}{}\n",
                terminal.paint(Tone::Strong, title(finding.part))
            ));
            last = Some(finding.part);
        }

        let (tone, word) = match finding.outcome {
            Outcome::Ok => (Tone::Good, "ok"),
            Outcome::Skipped => (Tone::Faint, "skip"),
            Outcome::Warning => (Tone::Warning, "warn"),
            Outcome::Failed => (Tone::Bad, "fail"),
        };
        let gap = " ".repeat(INDENT - 2 - word.len());
        out.push_str(&format!(
            "  {}{gap}{}\n",
            terminal.paint(tone, word),
            terminal.wrap(INDENT, &finding.text)
        ));

        // Print a remedy once for consecutive findings that share it.
        let is_repeated = findings
            .0
            .get(place + 1)
            .is_some_and(|next| next.remedy == finding.remedy);
        if !finding.remedy.is_empty() && !is_repeated {
            let remedy = terminal.wrap(INDENT + 4, &finding.remedy);
            out.push_str(&format!(
                "{}{} {remedy}\n",
                " ".repeat(INDENT),
                terminal.paint(Tone::Strong, "do:")
            ));
        }
    }

    out.push_str(&format!("\n{}\n", conclusion(findings, terminal)));
    out
}

/// The last line: how many findings are failures and warnings.
fn conclusion(findings: &Findings, terminal: &Terminal) -> String {
    let counted = |outcome, one: &str, several: &str| match findings.count(outcome) {
        0 => None,
        1 => Some(format!("1 {one}")),
        count => Some(format!("{count} {several}")),
    };
    let failures = counted(Outcome::Failed, "failure", "failures");
    let warnings = counted(Outcome::Warning, "warning", "warnings");
    let tone = match (&failures, &warnings) {
        (Some(_), _) => Tone::Bad,
        (None, Some(_)) => Tone::Warning,
        (None, None) => Tone::Good,
    };

    let counts: Vec<String> = failures.into_iter().chain(warnings).collect();
    let lacks_calls = findings
        .0
        .iter()
        .any(|finding| finding.part == Part::Calls && finding.outcome == Outcome::Skipped);
    let text = if !counts.is_empty() {
        counts.join(", ")
    } else if lacks_calls {
        "nothing failed, but calls that are not reported were not examined".to_owned()
    } else {
        "no problem found".to_owned()
    };
    terminal.paint(tone, &text)
}

fn title(part: Part) -> &'static str {
    match part {
        Part::Connection => "Connection",
        Part::Tls => "TLS",
        Part::Clock => "Clock",
        Part::Token => "Token",
        Part::Dns => "DNS",
        Part::Cluster => "Cluster",
        Part::Node => "Node",
        Part::Calls => "Calls",
        Part::Service => "Service",
    }
}
