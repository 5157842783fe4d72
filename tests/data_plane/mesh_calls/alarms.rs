//! A problem is critical only if callers suffer.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::port::free_port;
use callboard_tests::wait;
use serde_json::json;

use super::stage::{LIMIT, Sidecar, Stage};

/// Starts the sidecar of an instance of `web`, whose application listens on a port or will.
fn instance(stage: &Stage, id: &str, port: u16) -> Sidecar {
    // A drain has to last while `doctor` looks at it.
    let settings = format!(
        "service = {{ name = 'web', id = '{id}', port = {port}, check_http = '/' }}
        inbound.listen = '127.0.0.1:0'\ntimeouts.settle = '12s'"
    );
    stage.sidecar("web", &settings)
}

fn until_passing(stage: &Stage, count: usize) {
    wait::until_true(&format!("{count} passing instances"), LIMIT, || {
        let passing = stage.http.get("/v1/health/service/web?passing").json();
        passing.as_array().unwrap().len() == count
    });
}

/// Waits until `doctor` shows an instance in a state, and asserts that it finds no fault in that.
fn until_doctor_accepts(stage: &Stage, state: &str) {
    let shown = stage.until_shown("doctor web", &[state], || {});
    assert!(!shown.contains(" fail web"), "{shown}");
    assert!(!shown.contains("nothing listens"), "{shown}");
}

#[test]
fn a_first_and_a_rolling_deployment_raise_no_problem() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let deploy = |id: &str| {
        let port = free_port();
        let sidecar = instance(&stage, id, port);
        until_doctor_accepts(&stage, ": starting");
        (
            sidecar,
            Backend::start_at(([127, 0, 0, 1], port).into(), "web"),
        )
    };
    let caller = stage.sidecar("shop", "upstreams = ['web=0,protocol=http']");
    let web = Http::new(caller.port("web"));
    let admin = caller.admin();
    let registry = Stage::at(node.http);

    std::thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            let mut is_deployed = false;
            while ended.recv_timeout(Duration::from_millis(50)) == Err(RecvTimeoutError::Timeout) {
                assert_eq!(registry.problems(), [] as [serde_json::Value; 0]);
                is_deployed = is_deployed || admin.get("/ready").status == 200;
                assert!(!is_deployed || web.get("/").status == 200);
            }
        });

        let (mut old, _application) = deploy("web-1");
        until_passing(&stage, 1);
        let new = deploy("web-2");
        until_passing(&stage, 2);

        old.process.terminate();
        until_doctor_accepts(&stage, ": draining");
        assert!(old.process.wait(LIMIT).success());
        // It outlives the calls.
        new
    });
}

#[test]
fn a_failed_instance_is_a_warning_until_it_is_the_last() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let application = Backend::start("web");
    let mut sidecars =
        ["web-1", "web-2"].map(|id| instance(&stage, id, application.address.port()));
    until_passing(&stage, 2);

    for (killed, severity, state, code) in
        [(0, "warning", "degraded", 0), (1, "critical", "down", 8)]
    {
        sidecars[killed].process.kill();
        until_passing(&stage, 1 - killed);
        let problems = stage.problems();
        assert_eq!(problems[0]["Severity"], severity, "{problems:?}");
        let (status, shown) = stage.command_as(MANAGEMENT, "status");
        assert_eq!(status, code);
        assert!(shown.contains(&format!("web {state}")), "{shown}");

        let shown = stage.output("doctor web");
        assert_eq!(shown.contains(" fail web-1 on"), code == 8, "{shown}");
    }
}

#[test]
fn a_service_that_its_rules_serve_elsewhere_is_not_down() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let backend = Backend::start("new");
    for row in [
        json!({"Name": "new", "Address": "127.0.0.1", "Port": backend.address.port()}),
        json!({"Name": "dead", "Address": "127.0.0.1", "Port": free_port(), "Check": {"TTL": "1h"}}),
    ] {
        stage.http.put_json("/v1/agent/service/register", &row);
    }
    assert_eq!(stage.problems()[0]["Severity"], "critical");

    for mut rule in [
        json!({"Name": "old", "Redirect": {"Service": "new"}}),
        json!({"Name": "dead", "Failover": {"*": {"Service": "new"}}}),
    ] {
        rule["Kind"] = "service-resolver".into();
        stage.http.put_json("/v1/config", &rule);
        let shown = stage.output(&format!("doctor {}", rule["Name"].as_str().unwrap()));
        let (_, of_service) = shown.rsplit_once(" Service ").unwrap();
        assert!(of_service.contains("lead to"), "{shown}");
        assert!(!of_service.contains(" fail "), "{shown}");
    }
    assert_eq!(stage.problems()[0]["Severity"], "warning");
}

#[test]
fn attempts_that_were_repeated_and_instances_without_weight_alarm_nobody() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let mut row = json!({"Name": "db", "ID": "db-2", "Port": 1});
    stage.http.put_json("/v1/agent/service/register", &row);
    let severity = |errors: u64| {
        let endpoints = json!([
            {"ID": "db-1", "Node": "n1", "Calls": 20},
            {"ID": "db-2", "Node": "n1", "Calls": errors, "Errors": errors, "Ejected": "connect"},
        ]);
        let calls = json!({"Service": "db", "Calls": 20 + errors, "Errors": errors,
            "Endpoints": endpoints, "Failures": [{"Cause": "no connection", "Calls": errors}]});
        let summary =
            json!({"Caller": "web", "Process": "p", "PeriodMs": 5000, "Services": [calls]});
        stage.http.put_json("/v1/traffic", &summary);
        let problems = stage.problems();
        let of_calls = problems.iter().find(|problem| problem["Kind"] == "calls");
        of_calls.map(|problem| problem["Severity"].clone())
    };
    assert_eq!(severity(10), Some(json!("warning")));
    assert_eq!(severity(0), Some(json!("warning")));

    row["Weights"] = json!({"Passing": 1, "Warning": 0});
    row["Check"] = json!({"TTL": "1h", "Status": "warning"});
    stage.http.put_json("/v1/agent/service/register", &row);
    assert_eq!(severity(0), None);
}
