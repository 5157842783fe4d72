//! Cases that grow by themselves: the files of a command, and the rows that a request names.

use std::time::Duration;

use callboard_tests::node::Node;
use callboard_tests::samples::{split_services, with_check};
use serde_json::{Value, json};

use super::commands::run;
use super::meter::cpu_of;
use super::rows::{SIZES, Writer, fill, guarded_node};
use super::verdict::{Cost, judge};

const WHOLE: &[(&str, &str)] = &[(
    "one intention",
    "the log holds the whole entry of its destination",
)];

/// Runs a command in a directory with the file `all.json`.
fn with_file(node: &Node, line: &str, content: &Value) -> Cost {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    std::fs::write(folder.path().join("all.json"), content.to_string())
        .expect("a file can be written");

    let (code, _, cost) = run(node, folder.path(), line);
    assert_eq!(code, Some(0), "{line}");
    cost
}

fn config_apply(services: usize) -> Cost {
    let entries = split_services(services).into();
    with_file(&guarded_node(), "config apply ./", &entries)
}

/// The intentions of each service, of which only those of the first are new.
fn apply_of_intentions(services: usize) -> Cost {
    let node = guarded_node();
    let mut writer = Writer::open(node.http);
    let entry = |number: usize| {
        let sources = ["a", "b", "c"].map(|name| json!({"Name": name, "Action": "allow"}));
        json!({"Kind": "service-intentions", "Name": format!("s{number}"), "Sources": sources})
    };
    for number in 1..services {
        writer.put("/v1/config", &entry(number));
    }

    with_file(
        &node,
        "config apply ./",
        &(0..services).map(entry).collect(),
    )
}

fn kv_import(keys: usize) -> Cost {
    let rows = (0..keys).map(|key| json!({"key": format!("k/{key}"), "value": "dg=="}));
    with_file(&guarded_node(), "kv import @./all.json", &rows.collect())
}

/// The lowest cost of a request in several rounds. `prepare` is not counted, and returns the body.
fn of_request(node: &Node, request: (&str, &str), mut prepare: impl FnMut(usize) -> Value) -> Cost {
    let (method, path) = request;
    let mut writer = Writer::open(node.http);
    let costs = (0..10).map(|round| {
        let body = prepare(round);
        cpu_of(node, || writer.send(method, path, &body)).1
    });
    Cost {
        cpu: costs.min().expect("there are rounds"),
        bytes: path.len(),
    }
}

fn one_intention(sources: usize) -> Cost {
    let node = guarded_node();
    let source = |number| json!({"Name": format!("s{number}"), "Action": "allow"});
    let sources: Value = (0..sources).map(source).collect();
    let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": sources});
    Writer::open(node.http).put("/v1/config", &entry);

    let path = "/v1/connect/intentions/exact?source=s0&destination=db";
    of_request(
        &node,
        ("PUT", path),
        |round| json!({"Action": if round.is_multiple_of(2) { "deny" } else { "allow" }}),
    )
}

/// A check changes before each read, so that no cache has the response.
fn no_critical_check(services: usize) -> Cost {
    let node = guarded_node();
    fill(node.http, services);
    let mut writer = Writer::open(node.http);
    of_request(&node, ("GET", "/v1/health/state/critical"), |round| {
        writer.put("/v1/catalog/register", &with_check("other", "other", round));
        Value::Null
    })
}

fn assert_linear(name: &str, cost: impl Fn(usize) -> Cost) {
    let costs = SIZES.map(|size| vec![(name.to_owned(), cost(size))]);
    judge(costs, WHOLE, Duration::from_millis(1));
}

#[test]
#[ignore = "measures CPU time: cargo verify long growth"]
fn long_applying_rules_costs_their_number() {
    assert_linear("config apply of 400 resolvers and splitters", |size| {
        config_apply(2 * size)
    });
}

#[test]
#[ignore = "measures CPU time: cargo verify long growth"]
fn long_applying_intentions_costs_their_number() {
    assert_linear(
        "config apply of the intentions of 100 services",
        apply_of_intentions,
    );
}

#[test]
#[ignore = "measures CPU time: cargo verify long growth"]
fn long_importing_keys_costs_their_number() {
    assert_linear("kv import of 1,000 keys", |size| kv_import(10 * size));
}

#[test]
#[ignore = "measures CPU time: cargo verify long growth"]
fn long_an_intention_costs_no_more_than_its_entry() {
    assert_linear("one intention among 100 of its service", one_intention);
}

#[test]
#[ignore = "measures CPU time: cargo verify long growth"]
fn long_a_read_of_critical_checks_does_not_cost_the_others() {
    assert_linear("health/state/critical without a result", no_critical_check);
}
