//! Judges the services and the resources of the node.

use crate::doctor::finding::{Findings, Part};
use crate::doctor::node::{Host, NodeFacts};
use crate::report_source::ReadResult;

/// The usage, in percent, from which a resource gets a warning, and from which it counts as nearly
/// exhausted.
const WARNING: u64 = 85;
const FAILED: u64 = 95;
/// With this many free bytes, a disk or the memory gets at most a warning. The last percents of a
/// large one are far more than a node needs.
const ENOUGH_BYTES: u64 = 1 << 30;

pub(super) fn judge(findings: &mut Findings, node: &NodeFacts) {
    services(findings, node);
    host(findings, &node.host);
    match node.metrics.as_deref().and_then(open_files) {
        Some((open, max)) => resource(
            findings,
            Supply::of(open, max),
            &format!("file descriptors: {open} of {max} are open"),
            "raise the limit (LimitNOFILE of its unit), or find the client that opens so many \
             connections",
        ),
        None => findings.skipped(Part::Node, "the node does not show its file descriptors"),
    }
}

/// Reports the instances that the agent has but the registry lacks, because callers cannot find
/// them.
fn services(findings: &mut Findings, node: &NodeFacts) {
    let (Some(registered), Some(Some(listed))) = (
        node.registered.value(),
        node.catalogued.as_ref().map(ReadResult::value),
    ) else {
        return findings.skipped(
            Part::Node,
            "the token may not read the services of the agent",
        );
    };

    let is_listed = |id: &String| {
        listed
            .as_ref()
            .is_some_and(|node| node.instances.contains_key(id))
    };
    let missing: Vec<_> = registered.iter().filter(|(id, _)| !is_listed(id)).collect();
    for (id, instance) in &missing {
        let name = &instance.service;
        findings.failed(
            Part::Node,
            format!(
                "{id} is registered with the agent, but missing in the registry, so clients \
                 cannot find it"
            ),
            format!(
                "the token with which it was registered needs service:write on {name}; callboard \
                 monitor has the reason"
            ),
        );
    }

    if missing.is_empty() {
        findings.ok(
            Part::Node,
            format!(
                "all {} services of the agent are in the registry",
                registered.len()
            ),
        );
    }
}

/// Judges how much disk space and memory the node's host has left.
fn host(findings: &mut Findings, host: &ReadResult<Host>) {
    let Some(host) = host.value() else {
        return findings.skipped(
            Part::Node,
            "the token may not read memory and disk of the node (operator:read)",
        );
    };
    let gibibytes = |bytes: u64| format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30));

    // A total of 0 means that the node has not reported the figure.
    let total = host.disk.total;
    let free = host.disk.free;
    if total > 0 {
        let path = host.disk.path.as_deref().unwrap_or("/");
        let text = format!(
            "disk: {} of {} are free on {path}",
            gibibytes(free),
            gibibytes(total)
        );
        resource(
            findings,
            Supply::of_bytes(free, total),
            &text,
            "free some space; without it, writes fail",
        );
    }

    let total = host.memory.total;
    let free = host.memory.available;
    if total > 0 {
        let text = format!(
            "memory: {} of {} are available",
            gibibytes(free),
            gibibytes(total)
        );
        resource(
            findings,
            Supply::of_bytes(free, total),
            &text,
            "stop what else uses it, or add memory",
        );
    }
}

/// How much of a resource is left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Supply {
    Ample,
    Low,
    NearlyExhausted,
}

impl Supply {
    fn of(used: u64, total: u64) -> Supply {
        match used.saturating_mul(100) / total.max(1) {
            ..WARNING => Supply::Ample,
            WARNING..FAILED => Supply::Low,
            _ => Supply::NearlyExhausted,
        }
    }

    fn of_bytes(free: u64, total: u64) -> Supply {
        match Supply::of(total.saturating_sub(free), total) {
            Supply::NearlyExhausted if free >= ENOUGH_BYTES => Supply::Low,
            supply => supply,
        }
    }
}

fn resource(findings: &mut Findings, supply: Supply, text: &str, remedy: &str) {
    match supply {
        Supply::Ample => findings.ok(Part::Node, text),
        Supply::Low => findings.warning(Part::Node, text, remedy),
        Supply::NearlyExhausted => findings.failed(Part::Node, text, remedy),
    }
}

/// The open file descriptors and their limit, from metrics of Callboard or Consul.
fn open_files(metrics: &str) -> Option<(u64, u64)> {
    let value = |name: &str| {
        let line = metrics.lines().find_map(|line| {
            line.strip_prefix("callboard_")
                .unwrap_or(line)
                .strip_prefix(name)
        })?;
        // Large numbers may have an exponent.
        line.trim().parse::<f64>().ok().map(|number| number as u64)
    };
    let max = value("process_max_fds ").filter(|max| *max > 0)?;
    Some((value("process_open_fds ")?, max))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Outcome;

    #[test]
    fn a_resource_is_judged_by_its_use() {
        for (used, expect) in [
            (0, Outcome::Ok),
            (84, Outcome::Ok),
            (85, Outcome::Warning),
            (94, Outcome::Warning),
            (95, Outcome::Failed),
        ] {
            let mut findings = Findings::default();
            resource(&mut findings, Supply::of(used, 100), "files", "");
            assert_eq!(findings.0[0].outcome, expect, "{used}");
        }
    }

    #[test]
    fn disk_and_memory_fail_only_when_little_is_left() {
        const MIB: u64 = 1 << 20;
        for (free, total, expect) in [
            (8_500, 258_000, Outcome::Warning),
            (1_024, 258_000, Outcome::Warning),
            (1_023, 258_000, Outcome::Failed),
            (300, 512, Outcome::Ok),
            (20, 512, Outcome::Failed),
        ] {
            let mut facts = Host::default();
            facts.disk.free = free * MIB;
            facts.disk.total = total * MIB;
            facts.memory.available = free * MIB;
            facts.memory.total = total * MIB;

            let mut findings = Findings::default();
            let seen = ReadResult::Seen {
                value: facts,
                is_filtered: false,
            };
            host(&mut findings, &seen);
            let outcomes: Vec<Outcome> = findings.0.iter().map(|found| found.outcome).collect();
            assert_eq!(outcomes, [expect; 2], "{free} of {total} MiB");
        }
    }

    #[test]
    fn file_descriptors_are_read_from_metrics() {
        let own = "# HELP x\ncallboard_process_open_fds 12\ncallboard_process_max_fds 1024\n";
        assert_eq!(open_files(own), Some((12, 1024)));
        assert_eq!(
            open_files("process_open_fds 12\nprocess_max_fds 1.048576e+06\n"),
            Some((12, 1_048_576))
        );
        assert_eq!(
            open_files("callboard_process_open_fds 12\ncallboard_process_max_fds 0\n"),
            None
        );
    }
}
