//! Envoy and grpcio avoid what other callers found broken, and a subset without instances.

use std::collections::BTreeSet;
use std::time::Duration;

use callboard_tests::http::Http;
use callboard_tests::{tools, wait};
use serde_json::json;

use crate::greeter::Greeter;
use crate::grpc::{Calls, envoy_for_greeter};
use crate::xds::{node, script};

const LIMIT: Duration = Duration::from_secs(60);

/// Sends the summaries of six processes, each with this many errors in four calls to the instance
/// `a`.
fn report(http: &Http, errors: u8) {
    let node = &http.get("/v1/agent/self").json()["Config"]["NodeName"];
    let rows = [("a", errors), ("b", 0)]
        .map(|(id, errors)| json!({"ID": id, "Node": node, "Calls": 4, "Errors": errors}));
    for process in 0..6 {
        let services = json!([{"Service": "greeter", "Endpoints": rows}]);
        http.put_json(
            "/v1/traffic",
            &json!({
                "Caller": "shop",
                "Process": process.to_string(),
                "PeriodMs": 5000,
                "Services": services,
            }),
        );
    }
}

#[test]
#[ignore = "needs Python packages and Envoy: cargo verify"]
fn clients_follow_a_verdict_and_leave_an_empty_subset() {
    let python = tools::PYTHON_CLIENTS.python();
    let program = tools::ENVOY.program();
    let node = node();
    let http = &node.http;
    let instances = ["a", "b"].map(Greeter::start);
    for instance in &instances {
        instance.register(http, "greeter", &json!({}));
    }
    let (_proxy, upstream) = envoy_for_greeter(&program, http);
    let mut direct = Calls::start(&mut script(&python, "calls", http), http);
    let mut proxied = Calls::start(
        script(&python, "calls", http).arg(upstream.address.to_string()),
        http,
    );
    let mut until_called = |names: &str, errors: u8| {
        for calls in [&mut direct, &mut proxied] {
            wait::until_true(&format!("calls to {names}"), LIMIT, || {
                report(http, errors);
                String::from_iter((0..30).map(|_| calls.once("")).collect::<BTreeSet<_>>()) == names
            });
        }
    };
    until_called("ab", 0);
    until_called("b", 4);
    until_called("ab", 0);

    let subsets =
        json!({"a": {"Filter": "Service.ID == a"}, "none": {"Filter": "Service.ID == none"}});
    let splits = ["a", "none"].map(|name| json!({"Weight": 50, "ServiceSubset": name}));
    http.put_json(
        "/v1/config",
        &json!({"Kind": "service-resolver", "Name": "greeter", "Subsets": subsets}),
    );
    http.put_json(
        "/v1/config",
        &json!({"Kind": "service-splitter", "Name": "greeter", "Splits": splits}),
    );
    until_called("a", 0);
    let strict = json!({"callboard-strict-subsets": "true"});
    http.put_json(
        "/v1/config",
        &json!({"Kind": "service-resolver", "Name": "greeter", "Subsets": subsets, "Meta": strict}),
    );
    wait::until_true("a call to the strict subset to fail", LIMIT, || {
        proxied.once("") != "a"
    });
    assert_eq!(node.metric("callboard_xds_refused_total"), Some(0.0));
}
