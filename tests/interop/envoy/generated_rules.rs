//! For generated routers, splitters and resolvers, calls through a real Envoy and through the
//! sidecar reach the same instances with the same headers. `callboard-xds` compares many more
//! cases, and their exact weights, without processes.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

use std::collections::BTreeSet;
use std::iter::repeat_n;

use callboard_tests::http::{Connection, Http};
use callboard_tests::member::LONG;
use callboard_tests::seed::seed;
use callboard_tests::wait;
use serde_json::{Value, json};

use self::generator::{Generator, HEADERS, PATHS, SERVICES};
use super::stage::{Envoy, at, node, upstream};
use crate::greeter::Greeter;
use crate::{free_port, proxied};

#[path = "../../../control/xds/src/build/generated_rules.rs"]
mod generator;

/// A share is at least a sixteenth, so Envoy's random choice seldom misses one. A round in which it
/// does is repeated.
const CALLS: usize = 100;
/// The instances, two of each service, with the ids that its subsets select.
const INSTANCES: [&str; 8] = [
    "greeter-v1",
    "greeter-v2",
    "api-v1",
    "api-v2",
    "db-v1",
    "db-v2",
    "spare-v1",
    "spare-v2",
];

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn envoy_and_the_sidecar_agree_on_generated_rules() {
    agree(0..4);
}

#[test]
#[ignore = "needs Envoy: cargo verify long clients"]
fn long_envoy_and_the_sidecar_agree_on_further_rules() {
    agree(4..12);
}

fn agree(cases: std::ops::Range<u64>) {
    let node = node();
    let http = &node.http;
    let instances = INSTANCES.map(Greeter::start);
    for (number, instance) in instances.iter().enumerate() {
        instance.register(http, SERVICES[number / 2], &json!({}));
    }

    for service in SERVICES {
        super::stage::permit_plaintext(http, service);
    }

    let mut written = Vec::new();
    replace_entries(http, &mut written, entries(0));
    let port = free_port();
    let upstreams = json!({"Upstreams": [upstream(SERVICES[0], port)]});
    let _envoy = Envoy::start(http, "web", free_port(), upstreams);
    let (_sidecar, sidecar_port) = proxied::sidecar(&node, SERVICES[0]);
    let proxies = [at(port), at(sidecar_port.parse().unwrap())];

    for case in cases {
        replace_entries(http, &mut written, entries(case));
        let mut seen = Default::default();
        let agree = wait::within(LONG, || {
            seen = proxies.each_ref().map(|proxy| outcomes(proxy, case));
            (seen[0].is_some() && seen[0] == seen[1]).then_some(())
        });
        let [of_envoy, of_sidecar] = seen;
        assert!(
            agree.is_some(),
            "Envoy: {of_envoy:#?}\nthe sidecar: {of_sidecar:#?}\n{}",
            json!(written)
        );
    }
}

/// The entries of a case. Its router marks each response, so that the rules of an earlier case are
/// not taken for these.
fn entries(case: u64) -> Vec<Value> {
    let mut generator = Generator {
        rng: fastrand::Rng::with_seed(seed() + case),
        datacenters: &["dc1"],
        weights: &[0.0, 50.0, 50.0, 100.0],
    };
    let mut entries = generator.entries();

    let router = entries.pop_if(|entry| entry["Kind"] == "service-router");
    let mut routes = router.map_or_else(Vec::new, |it| it["Routes"].as_array().unwrap().clone());
    routes.push(json!({}));
    for route in &mut routes {
        route["Destination"]["ResponseHeaders"]["Set"]["x-case"] = case.to_string().into();
    }
    entries.push(json!({"Kind": "service-router", "Name": SERVICES[0], "Routes": routes}));
    entries
}

fn replace_entries(http: &Http, written: &mut Vec<Value>, entries: Vec<Value>) {
    // The first entry is the protocol, which stays.
    for entry in written.iter().skip(1).rev() {
        let [kind, name] = ["Kind", "Name"].map(|field| entry[field].as_str().unwrap());
        let _ = http.delete(&format!("/v1/config/{kind}/{name}")).ok();
    }
    for entry in &entries {
        http.put_json("/v1/config", entry);
    }
    *written = entries;
}

/// What instances see and respond; `None` while the proxy does not have the rules of this case.
fn outcomes(proxy: &Http, case: u64) -> Option<BTreeSet<String>> {
    let mut connection = Connection::open(proxy.address).ok()?;
    let mut outcomes = BTreeSet::new();
    // Each path gets its calls in a row. If two paths to the same two instances took turns, Envoy's
    // round robin would send each of them to one instance only.
    for path in PATHS.iter().flat_map(|path| repeat_n(path, CALLS)) {
        let reply = connection.request_with(&[(HEADERS[0], "0")], "GET", path, b"");
        let reply = reply.ok()?;
        if reply.header("x-case")? != case.to_string() {
            return None;
        }

        let responded = HEADERS.map(|header| {
            let lines = reply.headers.iter();
            let lines = lines.filter(|(name, _)| name.eq_ignore_ascii_case(header));
            let values: Vec<&str> = lines.map(|(_, value)| value.as_str()).collect();
            values.join(",")
        });
        outcomes.insert(format!("{} {responded:?}", reply.header("x-seen")?));
    }
    Some(outcomes)
}
