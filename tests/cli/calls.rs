//! `calls`, and what `top` and `doctor` say about calls that they do not know.

use callboard_tests::member::{self, Member};
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::wait;
use serde_json::{Value, json};

use crate::datacenters::{check, server, until_printed, words};
use crate::facade::Facade;
use crate::run::{LONG, command_at, finish, run};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

fn summary() -> Value {
    let samples = json!([
        {"ID": "db-\u{1b}[2J", "Node": "a", "Route": "GET /a", "Status": 500, "Cause": "status 500", "DurationUs": 2000},
        {"Route": "GET /b", "Cause": "no instance", "AgeMs": 3000},
        {"ID": "db-2", "Node": "a", "Route": "GET /c", "Status": 200, "DurationUs": 1_500_000, "TraceID": TRACE},
    ]);
    let routes = json!([{"Route": "GET /c", "Calls": 40}, {"Calls": 10, "Errors": 1}]);
    let calls = json!({"Service": "db", "Calls": 50, "Routes": routes, "Samples": samples});
    json!({"Caller": "web", "Process": "p", "PeriodMs": 5000, "Services": [calls]})
}

#[test]
fn calls_are_listed_at_a_client_agent_of_another_datacenter() {
    let folder = tempfile::tempdir().unwrap();
    let [one, two] = ["dc1", "dc2"].map(|name| server(name, folder.path(), "dc1"));
    two.link(&one);
    let agent = Member::start("agent", folder.path(), &["-datacenter", "dc2"]);
    agent.join(&two.member);
    member::wait_for_leader(&agent);
    one.member.http.put_json("/v1/traffic", &summary());

    let slow = format!("web db-2 a GET /c 200 1.5s {TRACE}");
    let failed = [
        r"web db-\u001b[2J a GET /a 500 2.0ms -",
        "web - - GET /b no instance",
    ];
    until_printed(
        &agent,
        "calls db -datacenter dc1",
        &[failed[0], failed[1], &slow],
    );
    for (flags, part) in [
        ("-instance db-2", "Slowest calls TIME"),
        ("-route /b -o json", r#""Slowest": []"#),
        ("-caller job", "has no such call to db"),
    ] {
        check(
            &agent,
            &format!("calls db -datacenter dc1 {flags}"),
            0,
            part,
        );
    }
    check(&agent, "calls db", 0, "No single calls to db were reported");

    // The rates of `db` would depend on the time since its first summary.
    let mut of_cache = summary();
    of_cache["Process"] = "q".into();
    of_cache["Services"][0]["Service"] = "cache".into();
    one.member.http.put_json("/v1/traffic", &of_cache);
    let routes = "GET /c 100% 8.0 0% - - (other routes) 90.0% 2.0";
    check(&agent, "top cache -datacenter dc1", 0, routes);
}

#[test]
fn a_registry_without_single_calls_is_named() {
    let node = Node::dev();
    let facade = Facade::of(node.http);
    facade.alter(&[("/v1/traffic/calls", "", Value::Null)]);

    let output = finish(&mut command_at(&facade.address.to_string(), "calls db"));
    assert!(
        output.code == 1 && words(&output).contains("keeps no single calls"),
        "{output:?}"
    );
}

#[test]
fn no_success_is_claimed_for_a_service_without_reports() {
    let node = Node::dev();
    for name in ["db", "front"] {
        node.http
            .put_json("/v1/agent/service/register", &json!({"Name": name}));
    }
    let after_summary = |line: &str| {
        node.http.put_json("/v1/traffic", &summary());
        words(&run(&node, line))
    };

    for line in ["top", "doctor", "doctor front"] {
        let shown = after_summary(line);
        assert!(shown.contains("calls to front are not reported"), "{shown}");
        assert!(!shown.contains("no problem found"), "{shown}");
        assert_eq!(
            shown.contains("100% success"),
            line != "doctor front",
            "{shown}"
        );
    }
    assert!(after_summary("status").contains("none reported for 1 service"));
    assert!(!after_summary("doctor db").contains("not reported"));
}

#[test]
fn calls_that_the_token_may_not_read_are_not_called_unreported() {
    const TOKEN: &str = "0b6f3a1e-52c4-4d0a-9a57-6c1e8f2d7b43";
    let folder = tempfile::tempdir().unwrap();
    let node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
    let operator = node.http.with_token(MANAGEMENT);
    let rules = r#"service "db" { policy = "read" } node_prefix "" { policy = "read" }"#;
    operator.put_json("/v1/acl/policy", &json!({"Name": "db", "Rules": rules}));
    let token = json!({"SecretID": TOKEN, "Policies": [{"Name": "db"}]});
    operator.put_json("/v1/acl/token", &token);

    for (line, part) in [
        ("top db", "No calls are shown"),
        ("calls db", "Each needs service:read on its caller"),
    ] {
        operator.put_json("/v1/traffic", &summary());
        let shown = words(&run(&node, &format!("{line} -token {TOKEN}")));
        assert!(shown.contains(part), "{shown}");
    }
}

#[test]
fn a_token_reports_only_what_its_own_service_serves() {
    const TOKEN: &str = "7d3f1c52-96f4-4a54-8d3b-5a1c3f0e9b21";
    let folder = tempfile::tempdir().unwrap();
    let node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
    let operator = node.http.with_token(MANAGEMENT);
    let token = json!({"SecretID": TOKEN, "ServiceIdentities": [{"ServiceName": "web"}]});
    operator.put_json("/v1/acl/token", &token);

    let served =
        ["db", "web"].map(|name| json!({"Calls": {"Service": name, "Calls": 9, "Errors": 9}}));
    let summary = json!({"Caller": "web", "Process": "p", "PeriodMs": 5000, "Served": served});
    node.http
        .with_token(TOKEN)
        .put_json("/v1/traffic", &summary);
    let anonymous = node.http.put("/v1/traffic", self::summary().to_string());
    assert_eq!(anonymous.status, 403);

    let report = wait::until("the served calls", LONG, || {
        let report = operator.get("/v1/traffic").json();
        report["Services"][0].is_object().then_some(report)
    });
    assert_eq!(report["Services"].as_array().map(Vec::len), Some(1));
    assert_eq!(report["Services"][0]["Service"], "web");
    assert_eq!(
        report["Refused"],
        json!([{"Reporter": "db", "Services": ["db"]}])
    );
}
