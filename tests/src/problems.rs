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
    let rows = |command: &str, list: &str| {
        let output = Command::new(binaries::control())
            .args([command, "-o", "json", "-http-addr", &address])
            .output();
        let report: Value =
            serde_json::from_slice(&output.expect("the program starts").stdout).unwrap_or_default();
        report[list].as_array().cloned().unwrap_or_default()
    };
    let mut browser = Command::new(needs::program("node"));
    browser
        .arg(binaries::workspace().join("tests/console/problems.mjs"))
        .arg(format!("http://{address}"));
    for kind in kinds {
        let problem = wait::until(&format!("{kind} in status and doctor"), LIMIT, || {
            let problem = rows("status", "Problems")
                .into_iter()
                .find(|problem| problem["Kind"] == *kind)?;
            let subject = problem["Subject"].as_str()?;
            let is_it = |finding: &Value| {
                finding["Remedy"] == problem["Remedy"]
                    && finding["Text"]
                        .as_str()
                        .is_some_and(|it| it.starts_with(subject))
            };
            rows("doctor", "Findings")
                .iter()
                .any(is_it)
                .then_some(problem)
        });
        let series = format!("callboard_problems{{kind=\"{kind}\",");
        wait::until_true(&format!("{kind} in the metrics"), LIMIT, || {
            let pages: String = nodes
                .iter()
                .map(|node| node.get("/metrics").text())
                .collect();
            pages
                .lines()
                .any(|line| line.starts_with(&series) && !line.ends_with(" 0"))
        });
        assert!(
            problem["Text"] != "" && problem["Remedy"] != "",
            "{problem}"
        );
        browser.arg(kind);
    }
    succeed(browser.env("CALLBOARD_NPM_MODULES", tools::NPM.file("node_modules")));
}
