//! The metrics of problems and certificates. They are made for each request, because not every node
//! has them.

use callboard_proto::prometheus::Page;
use serde_json::{Value, json};

use super::problem::{Kind, Problem, Severity};

/// Writes the metrics of the problems, and of the expiry of this node's certificates.
///
/// `problems` is none on a node that does not judge, and `expiry` on one without a certificate.
pub fn write_metrics(page: &mut Page, problems: Option<&[Problem]>, expiry: Option<i64>) {
    if let Some(problems) = problems {
        let help =
            "Problems that `callboard status` lists; on the leader, and on servers without one.";
        let mut counts = page.gauge("callboard_problems", help);

        // Every pair gets a series, also at zero. Its labels are the names that the JSON has.
        let name = |value: Value| value.as_str().unwrap_or_default().to_owned();
        for kind in Kind::ALL {
            for severity in [Severity::Critical, Severity::Warning] {
                let is_such = |it: &&Problem| it.kind == kind && it.severity == severity;
                let count = problems.iter().filter(is_such).count();
                let [kind, severity] = [json!(kind), json!(severity)].map(name);
                counts.sample(&[("kind", &kind), ("severity", &severity)], count);
            }
        }
    }

    if let Some(expiry) = expiry {
        let name = "callboard_certificate_expiry_timestamp_seconds";
        let help = "When a certificate of this node or its CA expires, in seconds since 1970.";
        page.gauge(name, help).single(expiry);
    }
}
