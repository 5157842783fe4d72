//! The console at three servers and a client agent, with traffic through sidecars.
//!
//! The long tests try every action by mouse and by keyboard among 3,000 instances, and measure a
//! tab that stays open for five minutes, or for the time in `CALLBOARD_CONSOLE`.

use std::process::Command;
use std::time::Duration;

use callboard_tests::member::{LONG, Member, wait_for_leader};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::port::with_fixed_ports;
use callboard_tests::process::Process;
use callboard_tests::{binaries, length};
use serde_json::{Value, json};

use crate::harness::{command, converse};

/// Runs a script at `n1`. It can print `address NODE`, `kill NODE`, `start NODE`, `sidecar FLAGS`
/// with variables among them, and `stop` for the last sidecar, and gets a line of JSON for each.
fn run(script: &str, acl: &Value, variables: &[(&str, &str)]) {
    run_at(["n1", "n2", "n3", "agent"], script, acl, variables);
}

/// As [`run`], with these servers and, last, the client agent.
fn run_at<const N: usize>(names: [&str; N], script: &str, acl: &Value, variables: &[(&str, &str)]) {
    let servers = (N - 1).to_string();
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let settings = json!({
        "ui_config": {"enabled": true},
        "connect": {"enabled": true},
        "autopilot": {"cleanup_dead_servers": false},
        "acl": acl,
        "ports": {"serf_wan": -1},
    });
    let mut members = names.map(|name| {
        let flags = if name == "agent" {
            Vec::new()
        } else {
            with_fixed_ports(&["-server", "-bootstrap-expect", &servers])
        };
        Member::configured(name, folder.path(), &flags, &settings.to_string())
    });
    members[1..]
        .iter()
        .for_each(|member| member.join(&members[0]));
    members.iter().for_each(wait_for_leader);
    let mut command = command(script, members[0].http.address);
    let mut sidecars = Vec::new();
    converse(
        command.arg(MANAGEMENT).envs(variables.iter().copied()),
        |words| match words {
            ["sidecar", words @ ..] => {
                let (variables, flags): (Vec<&str>, Vec<&str>) =
                    words.iter().partition(|it| it.starts_with("CALLBOARD_"));
                sidecars.push(Process::start(
                    Command::new(binaries::sidecar())
                        .args(flags)
                        .envs(variables.iter().filter_map(|it| it.split_once('=')))
                        .env("CALLBOARD_HTTP_TOKEN", MANAGEMENT),
                ));
                Some(sidecars.last()?.line(LONG))
            }
            ["stop"] => {
                let mut sidecar = sidecars.pop()?;
                sidecar.terminate();
                Some(json!(sidecar.wait(LONG).success()).to_string())
            }
            [order @ ("address" | "kill" | "start"), name] => {
                let member = members
                    .iter_mut()
                    .find(|member| member.name == *name)
                    .expect("the node exists");
                match *order {
                    "kill" => member.process.kill(),
                    "start" => member.restart(),
                    _ => {}
                }
                Some(json!(format!("http://{}", member.http.address)).to_string())
            }
            _ => None,
        },
    );
}

/// Runs a script among 3,000 instances, by mouse and by keyboard.
fn run_in_fleet(script: &str, acl: &Value) {
    for input in ["mouse", "keyboard"] {
        run(script, acl, &[("CALLBOARD_CONSOLE_INPUT", input)]);
    }
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn traffic_is_shown_at_every_node_and_survives_the_leader() {
    run("traffic.mjs", &json!({}), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn a_first_canary_is_started_found_failing_and_rolled_back() {
    // One server, because an election on a busy machine would start the charts again.
    run_at(["n1", "agent"], "canary.mjs", &json!({}), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn a_release_is_started_shown_and_ended() {
    run_at(["n1", "agent"], "release.mjs", &json!({}), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn figures_are_those_of_the_callers_and_all_pages_agree() {
    run_at(["n1", "agent"], "agreement.mjs", &json!({}), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn servers_are_shown_and_changed_also_without_a_majority() {
    run("servers.mjs", &json!({}), &[]);
}

#[test]
#[ignore = "takes minutes: cargo verify long console"]
fn long_screenshot() {
    run_at(["n1", "agent"], "screenshot.mjs", &json!({}), &[]);
}

#[test]
#[ignore = "takes minutes: cargo verify long console"]
fn long_traffic() {
    run_in_fleet("traffic.mjs", &json!({}));
}

#[test]
#[ignore = "takes minutes: cargo verify long console"]
fn long_instances_and_rules() {
    run_in_fleet("actions.mjs", &json!({}));
}

#[test]
#[ignore = "takes minutes: cargo verify long console"]
fn long_keys() {
    run_in_fleet("keys.mjs", &json!({}));
}

#[test]
#[ignore = "takes minutes: cargo verify long console"]
fn long_sessions_events_and_intentions() {
    run_in_fleet("cluster.mjs", &json!({}));
}

#[test]
#[ignore = "takes minutes: cargo verify long console"]
fn long_servers() {
    run_in_fleet("servers.mjs", &json!({}));
}

#[test]
#[ignore = "takes minutes: cargo verify long console"]
fn long_access_control() {
    // The harness joins the members without a token, before there is a leader.
    let recovery = "9a1c6a52-7d0e-4b7b-8a55-3f2f6c1d0e44";
    let tokens = json!({
        "initial_management": MANAGEMENT,
        "agent": MANAGEMENT,
        "agent_recovery": recovery,
        "default": recovery,
    });
    run_in_fleet(
        "access.mjs",
        &json!({"enabled": true, "default_policy": "deny", "tokens": tokens}),
    );
}

#[test]
#[ignore = "takes minutes: cargo verify long console"]
fn long_every_page_at_three_widths() {
    run(
        "widths.mjs",
        &json!({}),
        &[("CALLBOARD_CONSOLE_INPUT", "mouse")],
    );
}

#[test]
#[ignore = "takes minutes: cargo verify long console"]
fn long_figures() {
    let length = length::from_env("CALLBOARD_CONSOLE", Duration::from_secs(300))
        .unwrap_or_else(|error| panic!("{error}"));
    run(
        "figures.mjs",
        &json!({}),
        &[("CALLBOARD_CONSOLE_SECONDS", &length.as_secs().to_string())],
    );
}
