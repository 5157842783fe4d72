//! A process that starts while its clock is wrong. Once the clock is right, nothing of that is left.

use std::process::Command;
use std::time::SystemTime;

use callboard_tests::backend::Backend;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::tools::SteppedClock;
use callboard_tests::{binaries, wait};
use serde_json::Value;

use crate::sidecar::LIMIT;

/// Starts a sidecar for `web-1`, whose clock differs by an offset.
fn sidecar(node: &Node, application: &Backend, offset: &str) -> (Process, SteppedClock) {
    let port = application.address.port();
    let flags = format!("--service web --id web-1 --port {port} --ttl 3s --settle 0s");
    let mut command = Command::new(binaries::sidecar());
    command
        .args(flags.split(' '))
        .env("CALLBOARD_HTTP_ADDR", node.http.address.to_string());
    let clock = SteppedClock::of(&mut command, offset);
    (Process::start(&mut command), clock)
}

fn until_instance(node: &Node, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    wait::until(what, LIMIT, || {
        let instance = node.http.get("/v1/agent/services").json()["web-1"].clone();
        (!instance.is_null() && is_wanted(&instance)).then_some(instance)
    })
}

fn has_just_started(instance: &Value) -> bool {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970");
    let started = instance["Meta"]["callboard-started"].as_str();
    let started = started.and_then(|text| text.parse().ok());
    started.is_some_and(|started| now.as_secs().abs_diff(started) < 600)
}

#[test]
#[ignore = "needs libfaketime: cargo verify"]
fn the_start_time_is_corrected_with_the_clock() {
    for offset in ["+1d", "-1d"] {
        let node = Node::dev();
        let application = Backend::start("web");
        let (_sidecar, clock) = sidecar(&node, &application, offset);
        until_instance(&node, "the wrong time", |it| !has_just_started(it));

        clock.set("+0");
        until_instance(&node, "the right time", has_just_started);
    }
}

#[test]
#[ignore = "needs libfaketime: cargo verify"]
fn a_later_process_keeps_its_id_whatever_the_clocks_said() {
    for offsets in [["+1d", "+0"], ["+0", "-1d"]] {
        let node = Node::dev();
        let [mut first, _second] = offsets.map(|offset| {
            let application = Backend::start("web");
            let (process, clock) = sidecar(&node, &application, offset);
            let port = application.address.port();
            until_instance(&node, "the registration", |it| it["Port"] == port);
            (process, application, clock)
        });
        let before = node.http.get("/v1/catalog/service/web").json();

        // The first would remove the row if it took it for that of an earlier process.
        first.0.terminate();
        assert!(first.0.wait(LIMIT).success());
        let after = node.http.get("/v1/catalog/service/web").json();
        assert!(before[0]["CreateIndex"].is_u64(), "{before}");
        assert_eq!(
            after[0]["CreateIndex"], before[0]["CreateIndex"],
            "{offsets:?}"
        );
    }
}
