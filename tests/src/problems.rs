//! Finds problems in the four places that list them: `status`, `doctor`, the metric and the
//! console's overview.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::http::Http;
use crate::process::succeed;
use crate::{binaries, needs, tools, wait};

const LIMIT: Duration = Duration::from_secs(60);

/// Waits until every place has a problem of each kind, with the same subject and remedy. The first
/// node is asked, and the metric may come from any.
///
/// # Panics
/// When a place lacks one.
pub fn find_everywhere(nodes: &[Http], kinds: &[&str]) {
    needs::program("chromium");
    let address = nodes[0].address.to_string();
    let mut browser = Command::new(needs::program("node"));
    browser
        .arg(binaries::workspace().join("tests/console/problems.mjs"))
        .arg(format!("http://{address}"));

    for kind in kinds {
        let problem = wait::until(&format!("{kind} in status and doctor"), LIMIT, || {
            in_status_and_doctor(&address, kind)
        });
        wait::until_true(&format!("{kind} in the metrics"), LIMIT, || {
            is_in_metrics(nodes, kind)
        });
        assert!(
            problem["Text"] != "" && problem["Remedy"] != "",
            "{problem}"
        );
    }

    succeed(
        browser
            .args(kinds)
            .env("CALLBOARD_NPM_MODULES", tools::NPM.file("node_modules")),
    );
}

/// Waits until a node lists a problem of a kind whose text or remedy has some words, and returns it.
///
/// # Panics
/// When it does not.
#[must_use]
pub fn until_listed(node: Http, kind: &str, words: &str) -> Value {
    let has_words = |problem: &Value| problem.to_string().contains(words);
    wait::until(&format!("the problem {kind}: {words}"), LIMIT, || {
        listed(node, kind).filter(has_words)
    })
}

/// The first problem of a kind that a node lists.
#[must_use]
pub fn listed(node: Http, kind: &str) -> Option<Value> {
    let report = node.get("/v1/status/problems").ok().json();
    let problems = report["Problems"].as_array()?;
    problems.iter().find(|it| it["Kind"] == kind).cloned()
}

/// The problem of a kind as `status` lists it, if `doctor` has the same subject and remedy.
fn in_status_and_doctor(address: &str, kind: &str) -> Option<Value> {
    let problem = report_rows(address, "status", "Problems")
        .into_iter()
        .find(|problem| problem["Kind"] == kind)?;
    let subject = problem["Subject"].as_str()?;

    let is_same = |finding: &Value| {
        let text = finding["Text"].as_str();
        finding["Remedy"] == problem["Remedy"] && text.is_some_and(|text| text.starts_with(subject))
    };
    let findings = report_rows(address, "doctor", "Findings");
    findings.iter().any(is_same).then_some(problem)
}

/// A list in the JSON output of a command; empty if the command prints none.
fn report_rows(address: &str, command: &str, list: &str) -> Vec<Value> {
    let output = Command::new(binaries::control())
        .args([command, "-o", "json", "-http-addr", address])
        .output()
        .expect("the program starts");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    report[list].as_array().cloned().unwrap_or_default()
}

fn is_in_metrics(nodes: &[Http], kind: &str) -> bool {
    let series = format!("callboard_problems{{kind=\"{kind}\",");
    let pages: String = nodes
        .iter()
        .map(|node| node.get("/metrics").text())
        .collect();
    pages
        .lines()
        .any(|line| line.starts_with(&series) && !line.ends_with(" 0"))
}
