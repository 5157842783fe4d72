//! Failing calls and checks, as `top`, `status` and `doctor` show them.

use callboard_tests::failing_service::FailingService;
use callboard_tests::member::{Member, bootstrapped, wait_for_leader};
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::wait;
use serde_json::{Value, json};

use crate::facade::Facade;
use crate::run::{CommandOutput, LONG, command, command_at, finish, run};

#[track_caller]
fn check(output: &CommandOutput, code: i32, part: &str) {
    assert!(
        output.code == code && output.stdout.contains(part),
        "{code} and {part:?} in {output:#?}"
    );
}

/// A summary of `web` about `db`, with these endpoints.
fn summary(calls: u64, errors: u64, endpoints: &Value) -> Value {
    let calls = json!({"Service": "db", "Calls": calls, "Errors": errors, "Endpoints": endpoints});
    json!({"Caller": "web", "Process": "p", "PeriodMs": 5000, "Services": [calls]})
}

#[test]
fn a_client_agent_shows_failing_calls_and_the_first_output_of_a_failing_check() {
    let directory = tempfile::tempdir().unwrap();
    let server = bootstrapped("server", directory.path());
    let agent = Member::start("agent", directory.path(), &[]);
    agent.join(&server);
    wait_for_leader(&agent);
    let at_agent = |line: &str| finish(&mut command_at(&agent.http.address.to_string(), line));
    let _service = FailingService::start(agent.http);
    wait::until_true(
        "a summary in which about 60 % of the calls fail",
        LONG,
        || {
            let report: Value = serde_json::from_str(&at_agent("top -o json").stdout).unwrap();
            let share = report["Services"][0]["ErrorShare"].as_f64();
            share.is_some_and(|share| (0.5..0.7).contains(&share))
                && report["Problems"][0]["Critical"] == true
        },
    );
    for (line, code, verdict) in [
        ("top", 0, "\napi: "),
        ("status", 8, "critical  service api"),
        ("doctor", 8, "fail  service api"),
        ("doctor api", 8, "fail  service api"),
    ] {
        let output = at_agent(line);
        for part in [verdict, "% of calls fail", " on agent"] {
            check(&output, code, part);
        }
    }
    let of_another = at_agent("doctor consul").stdout;
    assert!(of_another.contains("warn  service api"), "{of_another}");

    let missing = format!("http://{}/v1/kv/missing", server.http.address);
    let probed = json!({"Name": "probed", "Check": {"HTTP": missing, "Interval": "1s"}});
    let _ = agent
        .http
        .put_json("/v1/agent/service/register", &probed)
        .ok();
    wait::until_true("the output at the server", LONG, || {
        let checks = server.http.get("/v1/health/checks/probed").ok().json();
        checks[0]["Output"]
            .as_str()
            .is_some_and(|output| output.contains("404"))
    });
}

#[test]
fn an_ejected_instance_is_named_although_calls_succeed() {
    let node = Node::dev();
    let _ = node
        .http
        .put_json(
            "/v1/agent/service/register",
            &json!({"ID": "db-2", "Name": "db"}),
        )
        .ok();
    let after = |summary: &Value, line: &str| {
        let _ = node.http.put_json("/v1/traffic", summary).ok();
        run(&node, line)
    };
    let one_error = summary(
        5,
        1,
        &json!([{"ID": "db-2", "Node": "n1", "Calls": 5, "Errors": 1}]),
    );
    let calm = after(&one_error, "status");
    check(&calm, 0, "dc1: healthy (");
    check(&calm, 0, "Calls     80.0% success, 1.0 calls/s");
    let doubted = after(&one_error, "doctor");
    check(
        &doubted,
        0,
        "skip  80.0% success, 1.0 calls/s: too few or too brief failures for a problem",
    );

    let ejected = summary(
        500,
        0,
        &json!([{"ID": "db-2", "Node": "n1", "Ejected": "connect"}]),
    );
    let text = "1 instance is ejected; db-2 on n1: 2 of 10 calls failed, ejected by web (no \
                connection)";
    check(
        &after(&ejected, "status"),
        0,
        &format!("warning  service db  {text}"),
    );
    let doctor = after(&ejected, "doctor").stdout;
    assert!(
        doctor.contains(&format!("warn  service db: {text}")),
        "{doctor}"
    );
    assert!(doctor.contains("look at the log of db-2 on n1"), "{doctor}");

    // The lists have the same state, and a script that wants the passing instances still gets it.
    for (line, part) in [
        ("services list -status warning", "\ndb "),
        ("services get db -status warning", "ejected"),
        ("services get db -status passing", "db-2"),
    ] {
        check(&after(&ejected, line), 0, part);
    }

    let _ = node
        .http
        .put_json("/v1/agent/service/maintenance/db-2?enable=true", &json!({}))
        .ok();
    let out_of_use = after(&ejected, "status").stdout;
    assert!(
        out_of_use.contains("in maintenance") && !out_of_use.contains("ejected"),
        "{out_of_use}"
    );
}

#[test]
fn a_token_learns_only_that_calls_are_hidden() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::guarded(directory.path(), json!({"default_policy": "deny"}));
    let status = |token: &str| {
        let _ = node
            .http
            .with_token(MANAGEMENT)
            .put_json("/v1/traffic", &summary(50, 30, &json!([])))
            .ok();
        finish(command(&node, "status").env("CONSUL_HTTP_TOKEN", token))
    };
    check(&status(MANAGEMENT), 8, "60% of calls fail (30 of 50)");
    let anonymous = status("");
    check(&anonymous, 9, "\n  calls  ");
    assert!(!anonymous.stdout.contains("service db"), "{anonymous:#?}");
}

#[test]
fn a_registry_without_figures_of_calls_is_healthy() {
    let node = Node::dev();
    let facade = Facade::of(node.http);
    let at_facade = |line: &str| finish(&mut command_at(&facade.address.to_string(), line));

    facade.alter(&[("/v1/traffic", "", Value::Null)]);
    check(&at_facade("status"), 0, "dc1: healthy (");
    let doctor = at_facade("doctor").stdout;
    assert!(
        doctor.contains("skip  no leader shows traffic summaries"),
        "{doctor}"
    );

    facade.alter(&[("/v1/traffic", "", json!("no report"))]);
    check(&at_facade("status"), 0, "warning  calls  cannot be read");
}
