//! The metrics under Consul's names, as JSON and as Prometheus text.
//!
//! Gauges show the present. Samples and counters cover the last ten seconds in JSON, as with
//! Consul, and the time since the start in Prometheus text; quantiles always cover the last ten
//! seconds.

use std::time::SystemTime;

use callboard_cluster::Cluster;
use callboard_cluster::timings::{QUANTILES, Reading, SLICE_SECONDS, Sample, Timings};
use callboard_proto::prometheus::{Metric, Page};
use serde_json::{Value, json};

use super::metrics::Telemetry;
use super::naming::Naming;
use super::operations::OPERATIONS;

/// A metric over time.
pub(super) struct Series {
    pub(super) name: &'static str,
    pub(super) path: Option<&'static str>,
    pub(super) reading: Reading,
}

impl Series {
    fn of(name: &'static str, path: Option<&'static str>, timings: &Timings) -> Series {
        Series {
            name,
            path,
            reading: timings.read(),
        }
    }

    fn counter(name: &'static str, last: u64, total: u64) -> Series {
        Series {
            name,
            path: None,
            reading: Reading {
                last: counted(last),
                total: counted(total),
                ..Reading::default()
            },
        }
    }

    /// The lines of a summary.
    fn prometheus(&self, summary: &mut Metric<'_>) {
        let path = self.path.map(label);
        let labels: Vec<_> = path.iter().map(|path| ("path", path.as_str())).collect();
        let quantiles = QUANTILES.into_iter().zip(self.reading.quantiles);
        let total = self.reading.total;
        summary.quantiles(&labels, quantiles, total.sum, total.count);
    }

    fn json(&self, naming: &Naming) -> Value {
        let Sample {
            count,
            sum,
            min,
            max,
            ..
        } = self.reading.last;
        let labels = self
            .path
            .map_or_else(|| json!({}), |path| json!({"path": label(path)}));
        json!({
            "Name": naming.other(self.name),
            "Count": count,
            "Rate": sum / SLICE_SECONDS as f64,
            "Sum": sum,
            "Min": min,
            "Max": max,
            "Mean": self.reading.last.mean(),
            "Stddev": self.reading.last.deviation(),
            "Labels": labels,
        })
    }
}

impl Telemetry {
    /// Returns the present values of the gauges that mirror Consul's metrics, by their names
    /// without the prefix.
    pub(super) fn gauges(&self, cluster: &Cluster) -> Vec<(&'static str, f64)> {
        let registry = cluster.registry();
        let status = cluster.status();
        let resident = callboard::internal::check::read_process(std::process::id())
            .map_or(0.0, |own| own.memory);
        let instances: usize = registry
            .services()
            .map(|row| registry.members(row).count())
            .sum();
        let members = cluster.members();
        let servers = members
            .iter()
            .filter(|member| member.info.is_server())
            .count();
        let health = self.server.health.lock().map(|(healthy, tolerance)| {
            [
                ("autopilot.failure_tolerance", tolerance as f64),
                ("autopilot.healthy", f64::from(u8::from(healthy))),
            ]
        });

        // Some values have two names, as they have in Consul.
        let mut gauges = vec![
            ("catalog.index", registry.index().0 as f64),
            ("http.connections", self.connections.get() as f64),
            ("http.waiters", self.waiters.get() as f64),
            ("members.clients", (members.iter().count() - servers) as f64),
            ("members.servers", servers as f64),
            ("raft.appliedIndex", status.applied as f64),
            ("raft.applied_index", status.applied as f64),
            ("raft.commit_index", status.committed as f64),
            ("raft.lastIndex", status.last_log as f64),
            ("raft.last_index", status.last_log as f64),
            ("raft.peers", status.voters.len() as f64),
            ("raft.term", status.term as f64),
            ("runtime.alloc_bytes", resident),
            ("runtime.sys_bytes", resident),
            ("server.isLeader", f64::from(u8::from(status.ready))),
            ("session_ttl.active", registry.sessions().count() as f64),
            ("state.kv_entries", registry.kv_under("").count() as f64),
            ("state.nodes", registry.nodes().count() as f64),
            ("state.service_instances", instances as f64),
            ("state.services", registry.services().count() as f64),
        ];
        // Only the leader knows the health of the servers.
        gauges.extend(health.into_iter().flatten());
        gauges
    }

    /// Returns the metrics that mirror Consul's and accumulate over time: first the samples, which
    /// are timings, then the counters.
    pub(super) fn series(&self, cluster: &Cluster) -> (Vec<Series>, Vec<Series>) {
        // Consul counts the calls to its servers as `client.rpc`. Here, those are the requests for
        // the registry.
        let mut recent_calls = 0;
        let mut all_calls = 0;
        let mut samples = Vec::new();
        for route in &self.routes {
            let series = Series::of("api.http", Some(route.name), &route.timings);
            if is_of_the_registry(route.name) {
                recent_calls += series.reading.last.count;
                all_calls += series.reading.total.count;
            }
            if series.reading.total.count > 0 {
                samples.push(series);
            }
        }
        samples.extend(
            OPERATIONS
                .iter()
                .zip(&self.operations)
                .map(|(name, timings)| Series::of(name, None, timings)),
        );

        let commits = Series::of("raft.commitTime", None, cluster.commit_timings());
        let server = &self.server;
        let events = |name, events: &Timings| {
            let Reading { last, total, .. } = events.read();
            Series::counter(name, last.count, total.count)
        };
        let counters = vec![
            Series::counter("client.rpc", recent_calls, all_calls),
            Series::counter(
                "raft.apply",
                commits.reading.last.count,
                commits.reading.total.count,
            ),
            events("raft.state.candidate", &server.candidacies),
            events("raft.state.leader", &server.elections_won),
        ];

        samples.extend([
            commits,
            Series::of("raft.leader.lastContact", None, &server.last_contact),
            Series::of("acl.ResolveToken", None, &self.token_resolution),
            Series::of("dns.domain_query", None, &self.dns.names),
            Series::of("dns.ptr_query", None, &self.dns.addresses),
        ]);
        (samples, counters)
    }

    /// The metrics as Consul's JSON.
    #[must_use]
    pub fn consul(&self, cluster: &Cluster, now: SystemTime) -> Value {
        let naming = &self.naming;
        let gauges = self.gauges(cluster).into_iter();
        let gauges = gauges.flat_map(|(name, value)| {
            naming
                .gauge(name)
                .into_iter()
                .map(move |name| (name, value))
        });
        let gauges: Vec<Value> = gauges
            .map(|(name, value)| json!({"Name": name, "Value": value, "Labels": {}}))
            .collect();
        let (samples, counters) = self.series(cluster);
        let shown = |series: &[Series]| {
            series
                .iter()
                .map(|series| series.json(naming))
                .collect::<Vec<_>>()
        };
        json!({
            "Timestamp": timestamp(now),
            "Gauges": gauges,
            "Points": [],
            "Counters": shown(&counters),
            "Samples": shown(&samples),
        })
    }

    /// Renders the metrics that have Consul's names as Prometheus text; `None` unless that format
    /// is enabled.
    #[must_use]
    pub fn consul_prometheus(&self, cluster: &Cluster) -> Option<String> {
        if !self.naming.prometheus {
            return None;
        }
        let plain = |name: &str| format!("{}_{name}", self.naming.prefix).replace(['.', '-'], "_");
        let mut page = Page::default();

        // As with Consul, the help of a metric is its name.
        for (name, value) in self.gauges(cluster) {
            let name = plain(name);
            page.gauge(&name, &name).single(value);
        }

        // The samples of all routes have one name, and share one header.
        let (samples, counters) = self.series(cluster);
        for group in samples.chunk_by(|one, other| one.name == other.name) {
            let name = plain(group[0].name);
            let mut summary = page.summary(&name, &name);
            for series in group {
                series.prometheus(&mut summary);
            }
        }

        for series in counters {
            let name = plain(series.name);
            page.counter(&name, &name)
                .single(series.reading.total.count);
        }
        Some(page.into_text())
    }
}

/// A number of events without a value of their own.
fn counted(count: u64) -> Sample {
    let one = if count == 0 { 0.0 } else { 1.0 };
    Sample::of(count, count as f64, one, one)
}

/// Whether a route reads or writes the registry, as opposed to data of the node.
fn is_of_the_registry(route: &str) -> bool {
    route.starts_with("/v1/")
        && !route.starts_with("/v1/agent/")
        && !route.starts_with("/v1/status/")
}

/// A path as Consul's label: `v1.kv._` for `/v1/kv/`.
pub(super) fn label(path: &str) -> String {
    let plain = path.trim_start_matches('/').replace('/', ".");
    if plain.ends_with('.') {
        format!("{plain}_")
    } else {
        plain
    }
}

/// The start of the interval shown, in Go's time format.
fn timestamp(now: SystemTime) -> String {
    let seconds = now
        .duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |since| since.as_secs());
    let seconds = seconds - seconds % SLICE_SECONDS;
    callboard_proto::rfc3339::format_seconds(seconds.cast_signed())
        .replace('T', " ")
        .replace('Z', " +0000 UTC")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn times_have_gos_format() {
        let check = |seconds: u64, expect: &str| {
            assert_eq!(
                timestamp(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)),
                expect
            );
        };
        check(0, "1970-01-01 00:00:00 +0000 UTC");
        check(951_782_409, "2000-02-29 00:00:00 +0000 UTC");
        check(1_704_067_199, "2023-12-31 23:59:50 +0000 UTC");
        check(4_107_542_400, "2100-03-01 00:00:00 +0000 UTC");
    }

    #[test]
    fn paths_become_labels() {
        assert_eq!(label("/v1/kv/"), "v1.kv._");
        assert_eq!(label("/v1/agent/self"), "v1.agent.self");
        assert_eq!(label("other"), "other");
    }
}
