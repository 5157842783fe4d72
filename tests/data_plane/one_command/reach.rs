//! An instance that listens only on loopback, while its callers get another address of its host.

use callboard_tests::backend::Backend;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::wait;

use super::{Run, callboard, until_passing};
use crate::sidecar::LIMIT;

/// On Linux, this is an address of every host, and a socket on 127.0.0.1 does not accept it.
const NODE: &str = "--node host --node-address 127.0.0.2";

fn until_doctor_says(node: &Node, text: &str) {
    wait::until_true(&format!("{text:?} from doctor"), LIMIT, || {
        let report = callboard(&node.http, "doctor web");
        let words: Vec<_> = report.split_whitespace().collect();
        words.join(" ").contains(text)
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
fn an_application_on_loopback_fails_its_check_until_it_listens_for_callers() {
    let node = Node::dev();
    let port = free_port();
    let flags = format!("--service web --port {port} --check-http / {NODE}");
    let run = Run::start(node.http.address, &flags);
    until_doctor_says(&node, "start the application");

    let _on_loopback = Backend::start_at(([127, 0, 0, 1], port).into(), "web");
    run.until_logged("check fails");
    until_doctor_says(&node, "listens only on loopback; add --inbound auto");
    until_passing(&node.http, "web", 0);

    let _for_callers = Backend::start_at(([127, 0, 0, 2], port).into(), "web");
    run.until_logged("check passes");
    until_passing(&node.http, "web", 1);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
fn an_inbound_port_on_loopback_is_critical_even_without_a_check() {
    let node = Node::dev();
    let flags = format!("--service web --port 1 --check-tcp=false --inbound 127.0.0.1:0 {NODE}");
    let _run = Run::start(node.http.address, &flags);
    until_doctor_says(&node, "the inbound port listens only on 127.0.0.1");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
fn the_remedy_lets_callers_reach_an_application_on_loopback() {
    let node = Node::dev();
    let application = Backend::start("web");
    let port = application.address.port();
    let flags = format!("--service web --port {port} --check-http / --inbound auto {NODE}");
    let _run = Run::start(node.http.address, &flags);
    until_passing(&node.http, "web", 1);

    let caller = Run::start(node.http.address, "--upstream web");
    assert_eq!(caller.upstream("WEB").get("/").ok().text(), "web");
}
