//! The metrics that are not counted as they change, but read from the node for each request.

use callboard_cluster::Cluster;
use callboard_proto::prometheus::Page;
use rustix::process::{Resource, getrlimit};

use crate::dns::DnsCounters;

pub(super) fn write(page: &mut Page, cluster: &Cluster, dns: &DnsCounters) {
    write_registry(page, cluster);
    write_raft(page, cluster);
    write_process(page);
    write_dns(page, dns);
}

/// Writes metrics that have one sample, each given as its name, its help and its value.
fn write_all<const N: usize>(page: &mut Page, metrics: [(&str, &str, u64); N]) {
    for (name, help, value) in metrics {
        page.metric(name, help).single(value);
    }
}

fn write_registry(page: &mut Page, cluster: &Cluster) {
    let registry = cluster.registry();
    let metrics = [
        (
            "callboard_catalog_index",
            "Index of the registry.",
            registry.index().0,
        ),
        (
            "callboard_catalog_nodes",
            "Nodes in the registry.",
            registry.nodes().count() as u64,
        ),
        (
            "callboard_catalog_services",
            "Services in the registry.",
            registry.services().count() as u64,
        ),
        (
            "callboard_registry_size_bytes",
            "Size of the registry, as the quota counts it.",
            cluster.quota().size(&registry),
        ),
        (
            "callboard_registry_quota_bytes",
            "Quota of the registry.",
            cluster.quota().max(),
        ),
        (
            "callboard_history_size_bytes",
            "Size of the versions of keys and config entries.",
            registry.history_bytes(),
        ),
        (
            "callboard_watch_wakeups_total",
            "Readers woken by a change.",
            cluster.hub().wakeups(),
        ),
    ];
    write_all(page, metrics);
}

fn write_raft(page: &mut Page, cluster: &Cluster) {
    let status = cluster.status();
    let metrics = [
        ("callboard_raft_term", "Raft term.", status.term),
        (
            "callboard_raft_commit_index",
            "Index of the last committed log entry.",
            status.committed,
        ),
        (
            "callboard_raft_applied_index",
            "Index of the last applied log entry.",
            status.applied,
        ),
        (
            "callboard_raft_checkpoint_index",
            "Index of the last log entry in the newest checkpoint.",
            status.checkpoint,
        ),
        (
            "callboard_raft_is_leader",
            "1 while this node is the leader.",
            status.ready.into(),
        ),
        (
            "callboard_raft_diverged",
            "1 while the registry differs from the leader's.",
            cluster.is_diverged().into(),
        ),
    ];
    write_all(page, metrics);
}

fn write_process(page: &mut Page) {
    let usage = callboard::internal::check::read_process(std::process::id());
    let metrics = [
        (
            "callboard_process_resident_memory_bytes",
            "Resident memory.",
            usage.map_or(0, |usage| usage.memory as u64),
        ),
        (
            "callboard_process_open_fds",
            "Open file descriptors.",
            crate::host::info::open_files() as u64,
        ),
        (
            "callboard_process_max_fds",
            "Maximum number of open file descriptors.",
            getrlimit(Resource::Nofile).current.unwrap_or(0),
        ),
    ];
    write_all(page, metrics);
}

fn write_dns(page: &mut Page, dns: &DnsCounters) {
    let help = "DNS responses by record type and response code.";
    let mut queries = page.counter("callboard_dns_queries_total", help);
    for (record_type, code, count) in dns.queries() {
        queries.sample(&[("type", record_type), ("rcode", code)], count);
    }

    let metrics = [
        (
            "callboard_dns_truncated_total",
            "DNS responses truncated to fit the message size.",
            dns.truncated(),
        ),
        (
            "callboard_dns_forwarded_total",
            "DNS queries forwarded to recursors.",
            dns.forwarded(),
        ),
    ];
    write_all(page, metrics);
}
