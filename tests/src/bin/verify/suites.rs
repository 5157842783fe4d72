//! Selects the tests that `cargo test` leaves out: the suites, and the ignored tests of all other
//! test binaries. They share one pool, because most of them wait for other processes.

use callboard_tests::node::AT_AGENT_VARIABLE;
use serde_json::Value;

use crate::nextest::{self, ALL_BINARIES, Build, LONG, nextest};
use crate::step::{Outcome, Stop, json, metadata};

const SLOW_TESTS: &str = include_str!("../../../slow-tests.txt");

/// Runs every test that neither `cargo test` nor a long step runs.
pub(crate) fn all() -> Outcome {
    let listing = listing()?;
    let left_out = left_out_by_cargo_test(&listing, &names()?).join(" or ");
    let slow = listed_tests(SLOW_TESTS, &listing)?.join(" or ");

    let filter = format!("({left_out}) and not {LONG} and not ({slow})");
    nextest::run(&mut nextest::command(Build::Debug, &filter)?)
}

/// Runs the tests in `slow-tests.txt`.
pub(crate) fn slow() -> Outcome {
    let filter = listed_tests(SLOW_TESTS, &listing()?)?.join(" or ");
    nextest::run_whole(&mut nextest::command(Build::Debug, &filter)?)
}

/// Runs all tests of a test binary or of one of its top modules, apart from the long ones.
pub(crate) fn named(name: &str) -> Outcome {
    let is_binary = test_targets()?.iter().any(|target| target["name"] == name);
    let mut command = if is_binary {
        nextest::command_for(name, Build::Debug, &format!("not {LONG}"))?
    } else {
        let filter = format!("kind(test) and test(/^{name}::/) and not {LONG}");
        nextest::command(Build::Debug, &filter)?
    };
    nextest::run(&mut command)
}

/// Runs the quick clients that do not expect their node to be alone in its cluster.
pub(crate) fn at_agent() -> Outcome {
    let filter =
        "test(/^(go::the_go_client|intro::|javascript::the_watch|tools::curl_uses_the_api)/)";
    let mut command = nextest::command_for("interop", Build::Debug, filter)?;
    nextest::run(command.env(AT_AGENT_VARIABLE, "1"))
}

fn listing() -> Result<Value, Stop> {
    let mut command = nextest("list")?;
    command.args(ALL_BINARIES).arg("--message-format=json");
    Ok(json(&mut command)?)
}

/// Returns a filter expression for each line of a list, which must name a test of nextest's listing.
fn listed_tests(list: &str, listing: &Value) -> Result<Vec<String>, Stop> {
    let mut expressions = Vec::new();
    let mut unknown = Vec::new();
    for line in list.lines().filter(|line| !line.starts_with('#')) {
        let (binary, name) = line.split_once(' ').unwrap_or_default();
        let mut binaries = listing["rust-suites"].as_object().into_iter().flatten();
        let found = binaries
            .find(|(_, it)| it["binary-name"] == binary && it["testcases"].get(name).is_some());

        match found {
            Some((id, _)) => expressions.push(format!("(binary_id(={id}) and test(={name}))")),
            None => unknown.push(line),
        }
    }

    if !unknown.is_empty() {
        return Err(Stop::Failed(format!(
            "tests/slow-tests.txt names tests that do not exist:\n{}",
            unknown.join("\n")
        )));
    }
    Ok(expressions)
}

/// The names of the suites: the test binaries with `test = false`.
fn names() -> Result<Vec<Value>, Stop> {
    let mut targets = test_targets()?;
    targets.retain(|target| target["test"] == false);
    Ok(targets.iter().map(|it| it["name"].clone()).collect())
}

fn test_targets() -> Result<Vec<Value>, Stop> {
    let metadata = metadata(&["--no-deps"])?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let targets = packages.flat_map(|package| package["targets"].as_array().into_iter().flatten());
    let tests = targets.filter(|target| target["kind"][0] == "test");
    Ok(tests.cloned().collect())
}

/// Returns a filter expression for each suite in nextest's listing, and for each ignored test of
/// another binary. Nextest has no expression for ignored tests.
fn left_out_by_cargo_test(listing: &Value, suites: &[Value]) -> Vec<String> {
    let mut expressions = Vec::new();
    for (id, binary) in listing["rust-suites"].as_object().into_iter().flatten() {
        if binary["kind"] == "test" && suites.contains(&binary["binary-name"]) {
            expressions.push(format!("binary_id(={id})"));
            continue;
        }

        for (name, test) in binary["testcases"].as_object().into_iter().flatten() {
            if test["ignored"] == true {
                expressions.push(format!("(binary_id(={id}) and test(={name}))"));
            }
        }
    }
    expressions
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_listed_test_must_exist() {
        let listing = json!({"rust-suites": {
            "tests::node": {"binary-name": "node", "testcases": {"dns::slow": {}}},
        }});

        let expressions = listed_tests("# A comment.\nnode dns::slow\n", &listing);
        let expected = "(binary_id(=tests::node) and test(=dns::slow))";
        assert!(matches!(expressions.as_deref(), Ok([only]) if only == expected));
        for line in ["node dns::renamed", "cli dns::slow", "node"] {
            assert!(listed_tests(line, &listing).is_err(), "{line}");
        }
    }

    #[test]
    fn whole_suites_and_the_ignored_tests_of_other_binaries_are_selected() {
        let binary = |kind: &str, name: &str| {
            json!({
                "kind": kind,
                "binary-name": name,
                "testcases": {"quick": {"ignored": false}, "slow": {"ignored": true}},
            })
        };
        let listing = json!({"rust-suites": {
            "node": binary("lib", "node"),
            "tests::node": binary("test", "node"),
            "tests::smoke": binary("test", "smoke"),
        }});

        assert_eq!(
            left_out_by_cargo_test(&listing, &[json!("node")]),
            [
                "(binary_id(=node) and test(=slow))",
                "binary_id(=tests::node)",
                "(binary_id(=tests::smoke) and test(=slow))",
            ]
        );
    }
}
