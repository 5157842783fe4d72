//! For generated config entries, xDS sends the targets, weights and headers that the SDK uses.

use std::collections::{BTreeMap, BTreeSet};

use callboard::call::route::CallView;
use callboard::internal::route;
use callboard::internal::route::Rules;
use callboard_proto::api::discovery_chain::{Chain, ChainRequest};
use callboard_proto::config_entry::chain::Entries;
use callboard_proto::config_entry::compile::{CompileRequest, compile};
use callboard_proto::config_entry::{ConfigEntry, EntryKind, UpstreamConfig};
use callboard_proto::spill;
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use serde_json::{Value, json};

use super::generated_rules::{Generator, HEADERS, PATHS, SERVICES};
use super::input::{ClientKind, Input};
use super::routes::routes;
use crate::message::{ClusterWeight, HeaderValueOption, Route};

const CASES: u64 = 400;
/// The number of calls by which the SDK's header changes are observed.
const CALLS: u64 = 100;
const DATACENTER: &str = "dc1";

#[test]
fn xds_and_the_sdk_agree_on_generated_entries() {
    let first: u64 = std::env::var("CALLBOARD_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut found = BTreeMap::<String, Vec<u64>>::new();
    for seed in first..first + CASES {
        let mut generator = Generator {
            rng: fastrand::Rng::with_seed(seed),
            datacenters: &[DATACENTER, "dc2"],
            weights: &[0.0, 0.01, 0.25, 10.0, 33.33, 50.0, 99.99, 100.0],
        };
        for difference in differences(&generator.entries()) {
            found.entry(difference).or_default().push(seed);
        }
    }
    assert!(found.is_empty(), "differences, with their seeds: {found:?}");
}

#[test]
fn the_headers_of_an_outer_splitter_are_sent() {
    let splitter = |name: &str, header: &str| {
        let split =
            json!({"Weight": 100, "Service": "api", "RequestHeaders": {"Set": {header: name}}});
        json!({"Kind": "service-splitter", "Name": name, "Splits": [split]})
    };
    let table = Table::of(&[
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
        splitter("api", HEADERS[0]),
        splitter("greeter", HEADERS[1]),
    ]);

    let sent = sent_for(&table.chain().unwrap(), "/");
    assert_eq!(sent[0].outcome.request, ["api", "greeter"]);
}

struct Table(Vec<ConfigEntry>);

impl Entries for Table {
    fn entry(&self, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        let mut entries = self.0.iter();
        entries.find(|entry| entry.kind() == kind && entry.name().eq_ignore_ascii_case(name))
    }
}

impl Table {
    fn of(entries: &[Value]) -> Table {
        let parse = |entry: &Value| ConfigEntry::parse(entry.to_string().as_bytes()).unwrap();
        Table(entries.iter().map(parse).collect())
    }

    fn chain(&self) -> Option<Chain> {
        let request = CompileRequest {
            service: SERVICES[0],
            datacenter: DATACENTER,
            trust_domain: "test",
            request: &ChainRequest::default(),
        };
        compile(self, request).ok()
    }

    fn rules(&self) -> Option<Rules> {
        let entries = self.0.iter().cloned().collect();
        route::compile(&entries, SERVICES[0], DATACENTER).ok()?
    }
}

/// What happens to a call: its target, and the values of [`HEADERS`].
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Outcome {
    target: String,
    request: [String; 2],
    response: [String; 2],
}

/// One weighted cluster of a route.
struct Sent {
    share: f64,
    failover: Vec<String>,
    outcome: Outcome,
}

/// Names each kind of difference between the SDK and xDS.
fn differences(entries: &[Value]) -> BTreeSet<String> {
    let table = Table::of(entries);
    let (chain, rules) = match (table.chain(), table.rules()) {
        (Some(chain), Some(rules)) => (chain, rules),
        (None, _) => return ["xDS refuses the entries".to_owned()].into(),
        (_, None) => return ["the SDK refuses the entries".to_owned()].into(),
    };

    let of_path = |path| differences_at(path, &sent_for(&chain, path), &rules);
    let found = PATHS.into_iter().flat_map(of_path);
    found.map(str::to_owned).collect()
}

fn differences_at(path: &str, sent: &[Sent], rules: &Rules) -> Vec<&'static str> {
    let request = Request::get(path).body(()).unwrap();
    let call = CallView::of(&request);
    let shares: Vec<_> = rules.choose(&call, None, 0).action.shares().collect();

    let targets = shares.iter().map(|(target, _)| sdk_name(rules, *target));
    if !targets.eq(sent.iter().map(|it| it.outcome.target.clone())) {
        return vec!["targets"];
    }

    let mut found = Vec::new();
    for ((target, share), sent) in shares.iter().zip(sent) {
        if (share - sent.share).abs() > 1e-8 {
            found.push("weights");
        }
        let failover = rules.targets()[*target].failover.iter();
        if !failover
            .map(|it| sdk_name(rules, *it))
            .eq(sent.failover.clone())
        {
            found.push("failover");
        }
    }

    // The calls reach each share that is not small.
    let seen: BTreeSet<Outcome> = (0..CALLS)
        .map(|turn| sdk_call(rules, &call, turn))
        .collect();
    let is_sent = |outcome: &Outcome| sent.iter().any(|it| it.outcome == *outcome);
    let is_missed = |it: &Sent| it.share > 0.05 && !seen.contains(&it.outcome);
    if !seen.iter().all(is_sent) || sent.iter().any(is_missed) {
        found.push("headers");
    }
    found
}

fn name(service: &str, subset: &str, datacenter: &str) -> String {
    format!("{service}/{subset}@{datacenter}").to_lowercase()
}

fn sdk_name(rules: &Rules, position: usize) -> String {
    let target = &rules.targets()[position];
    let (service, datacenter) = spill::split(&target.service);
    let subset = target.subset.as_ref().map_or("", |subset| subset.name());
    name(service, subset, datacenter.unwrap_or(DATACENTER))
}

fn sdk_call(rules: &Rules, call: &CallView<'_>, turn: u64) -> Outcome {
    let chosen = rules.choose(call, None, turn);
    Outcome {
        target: sdk_name(rules, chosen.target),
        request: changed(|headers| chosen.change_request(headers)),
        response: changed(|headers| chosen.change_response(headers)),
    }
}

/// Changes a message that has only the first of [`HEADERS`], and returns the values of both.
fn changed(change: impl FnOnce(&mut HeaderMap)) -> [String; 2] {
    let mut headers = HeaderMap::new();
    headers.insert(HEADERS[0], HeaderValue::from_static("0"));
    change(&mut headers);

    HEADERS.map(|name| {
        let values = headers.get_all(name).iter().map(|it| it.to_str().unwrap());
        values.collect::<Vec<_>>().join(",")
    })
}

/// The clusters of the first route that matches a path.
fn sent_for(chain: &Chain, path: &str) -> Vec<Sent> {
    let input = Input {
        service: SERVICES[0],
        chain,
        settings: &UpstreamConfig::default(),
        client: ClientKind::Envoy,
        zone: "",
        backends: &BTreeMap::new(),
        shares: &BTreeMap::new(),
    };
    let matches = |route: &Route| {
        let exact = route.matches.as_ref().unwrap().path.as_ref();
        exact.is_none_or(|exact| exact == path)
    };
    let route = routes(&input).into_iter().find(matches).unwrap();

    let action = route.route.clone().unwrap();
    let clusters = match action.weighted_clusters {
        Some(weighted) => weighted.clusters,
        None => vec![ClusterWeight {
            name: action.cluster.unwrap(),
            weight: Some(1),
            ..ClusterWeight::default()
        }],
    };
    let total: u32 = clusters.iter().filter_map(|it| it.weight).sum();
    let sent = clusters.iter().map(|it| sent(chain, &route, it, total));
    sent.collect()
}

fn sent(chain: &Chain, route: &Route, cluster: &ClusterWeight, total: u32) -> Sent {
    let name_of = |id: &str| {
        let target = &chain.targets[id];
        name(&target.service, &target.service_subset, &target.datacenter)
    };
    let (_service, id) = cluster.name.split_once('/').unwrap();
    let resolver = chain.nodes[&format!("resolver:{id}")].resolver.as_ref();
    let failover = resolver.unwrap().failover.clone().unwrap_or_default();

    // Envoy applies the changes of the cluster, and then those of the route.
    let request = changed(|headers| {
        apply(
            &cluster.request_headers_to_remove,
            &cluster.request_headers_to_add,
            headers,
        );
        apply(
            &route.request_headers_to_remove,
            &route.request_headers_to_add,
            headers,
        );
    });
    let response = changed(|headers| {
        apply(
            &cluster.response_headers_to_remove,
            &cluster.response_headers_to_add,
            headers,
        );
        apply(
            &route.response_headers_to_remove,
            &route.response_headers_to_add,
            headers,
        );
    });

    Sent {
        share: f64::from(cluster.weight.unwrap()) / f64::from(total),
        failover: failover.targets.iter().map(|id| name_of(id)).collect(),
        outcome: Outcome {
            target: name_of(id),
            request,
            response,
        },
    }
}

fn apply(removed: &[String], added: &[HeaderValueOption], headers: &mut HeaderMap) {
    for name in removed {
        headers.remove(name.to_lowercase());
    }
    for option in added {
        let header = option.header.as_ref().unwrap();
        let name: HeaderName = header.key.parse().unwrap();
        if option.append_action == HeaderValueOption::OVERWRITE {
            headers.remove(&name);
        }
        headers.append(name, header.value.parse().unwrap());
    }
}
