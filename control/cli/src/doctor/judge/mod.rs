//! Decides what is wrong and what to do. Pure.

mod access;
mod calls;
mod cluster;
mod connection;
mod node;
mod service;

use std::time::SystemTime;

use super::facts::Facts;
use super::finding::Findings;

/// Judges the facts, in the order of the path.
pub(super) fn judge(facts: &Facts) -> Findings {
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let now = i64::try_from(now).unwrap_or(i64::MAX);

    let mut findings = Findings::default();
    connection::judge(&mut findings, facts, now);
    if let Some(node) = &facts.node {
        access::judge(&mut findings, node, facts.cluster.as_ref(), now);
    }
    if let Some(report) = &facts.cluster {
        cluster::judge(&mut findings, report, &facts.servers);
        calls::judge(
            &mut findings,
            report,
            facts.service.as_ref().map(|service| service.name.as_str()),
        );
    }
    if let Some(node) = &facts.node {
        node::judge(&mut findings, node);
    }
    if let Some(service) = &facts.service {
        service::judge(&mut findings, service, now);
    }
    findings.0.sort_by_key(|finding| finding.part);
    findings
}
