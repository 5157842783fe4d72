//! The metrics of problems and certificates. They are made for each request, because not every node
//! has them.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry as Series;
use serde_json::{Value, json};

use super::problem::{Kind, Problem, Severity};

/// The metrics of the problems, and of the expiry of this node's certificates.
///
/// `problems` is none on a node that does not judge, and `expiry` on one without a certificate.
#[must_use]
pub fn series(problems: Option<&[Problem]>, expiry: Option<i64>) -> Series {
    let mut series = Series::with_prefix("callboard");
    if let Some(problems) = problems {
        let counts = Family::<[(&str, String); 2], Gauge>::default();
        // Every pair gets a series, also at zero. Its labels are the names that the JSON has.
        let name = |value: Value| value.as_str().unwrap_or_default().to_owned();
        for (kind, severity) in Kind::ALL
            .into_iter()
            .flat_map(|it| [(it, Severity::Critical), (it, Severity::Warning)])
        {
            let count = problems
                .iter()
                .filter(|problem| (problem.kind, problem.severity) == (kind, severity))
                .count();
            counts
                .get_or_create(&[
                    ("kind", name(json!(kind))),
                    ("severity", name(json!(severity))),
                ])
                .set(count as i64);
        }
        series.register(
            "problems",
            "Problems that `callboard status` lists; on the leader, and on servers without one",
            counts,
        );
    }

    if let Some(expiry) = expiry {
        let help = "When a certificate of this node or its CA expires, in seconds since 1970";
        series.register(
            "certificate_expiry_timestamp_seconds",
            help,
            ConstGauge::new(expiry),
        );
    }
    series
}
