//! What an operator sees and can do while a move is under way.

use std::path::Path;

use callboard_tests::consul::Consul;
use callboard_tests::namespace::Namespace;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, needs, tools, wait};
use serde_json::json;

use super::pair::{LIMIT, Pair, external, set, stop};
use crate::run::finish;

#[test]
#[ignore = "needs Consul: cargo verify"]
fn status_names_a_stopped_bridge_and_not_the_watchdog() {
    let pair = Pair::start();
    external(pair.old, "db", 9);
    let bridge = pair.bridge();
    pair.ask("status", 0);
    wait::until_true("the watchdog to run", LIMIT, || {
        pair.new.get("/v1/agent/checks").text().contains("/v1/txn")
    });
    let done = finish(&mut pair.command("status"));
    assert!(
        done.code == 0 && !done.stdout.contains("bridge"),
        "{done:?}"
    );

    stop(bridge);
    let done = finish(&mut pair.command("status"));
    assert!(
        done.code == 8 && done.stdout.contains("no bridge runs"),
        "{done:?}"
    );
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn the_other_datacenters_of_consul_are_named() {
    let [near, far] = [(); 2].map(|()| free_port());
    let pair = Pair::with(&[&format!("-serf-wan-port={near}")], &[]);
    let _far = Consul::dev_with(&[
        "-datacenter=far",
        &format!("-serf-wan-port={far}"),
        &format!("-retry-join-wan=127.0.0.1:{near}"),
    ]);
    wait::until_true("the federation", LIMIT, || {
        pair.old
            .get("/v1/catalog/datacenters")
            .text()
            .contains("far")
    });

    let done = pair.import();
    let warning = "the federation with far";
    assert!(done.code == 0 && (done.stdout + &done.stderr).contains(warning));
    let _bridge = pair.bridge();
    assert!(pair.ask("status", 0).contains(warning));
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn consul_decides_the_logins_and_a_cutover_changes_the_indexes() {
    let pair = Pair::start();
    for value in 0..200 {
        set(pair.old, "a", &value.to_string());
    }
    let _bridge = pair.bridge();
    pair.ask("status", 0);
    let method = json!({"Name": "ci", "Type": "jwt"});
    let refused = pair.new.put("/v1/acl/auth-method", method.to_string());
    assert!(refused.text().contains("from Consul"), "{}", refused.text());

    let seen = pair.new.get("/v1/kv/a").index();
    pair.ask("cutover", 0);
    assert!(!set(pair.new, &format!("a?cas={seen}"), "late"));
}

/// `init` needs the default ports, and an address other than loopback.
#[test]
#[ignore = "needs root and Consul: cargo verify"]
fn init_adds_a_host_before_and_after_the_cutover() {
    let script = r#"
        ip link set lo up
        ip address add 192.0.2.1/32 dev lo
        "$callboard" init -server s1=192.0.2.1
        sed -i "s|/etc/callboard/control|$PWD/cluster/s1|; s|/var/lib|$PWD|" cluster/s1/*.hcl
        "$callboard" agent -config-dir cluster/s1 >/dev/null 2>&1 &
        "$consul" agent -dev -node old -bind 127.0.0.1 -http-port 9500 -server-port 9300 \
            -serf-lan-port 9301 -serf-wan-port -1 -dns-port -1 -grpc-port -1 \
            -hcl 'disable_update_check = true' \
            -hcl 'acl { enabled = true default_policy = "deny" tokens { master = "root" } }' >/dev/null &
        PATH="$(dirname "$callboard"):$PATH" sh cluster/finish.sh
        until "$consul" acl token list -http-addr 127.0.0.1:9500 -token root >/dev/null; do sleep 1; done
        export CALLBOARD_HTTP_TOKEN="$(cat cluster/management.token)"
        "$callboard" bridge consul -from 127.0.0.1:9500 -from-token root >/dev/null 2>&1 &
        "$callboard" bridge status
        "$callboard" init -client h1=192.0.2.2
        "$callboard" bridge status
        "$callboard" bridge cutover
        "$callboard" init -client h2=192.0.2.3
        # This Consul knows neither node identities nor templates.
        "$callboard" bridge status | grep '0 conflicts, 2 refused'
        "$callboard" bridge finish
    "#;
    let folder = tempfile::tempdir().unwrap();
    let network = Namespace::make("move");
    let mut bash = network.inside(Path::new(&needs::program("bash")));
    bash.args(["-ec", script])
        .current_dir(folder.path())
        .env("callboard", binaries::control())
        .env("consul", tools::CONSUL.program());

    let mut shell = Process::start(&mut bash);
    wait::until_true("the script to end", LIMIT, || !shell.is_alive());
    network.kill_processes();
    assert!(
        shell.wait(LIMIT).success(),
        "{}{}",
        shell.stdout(),
        shell.stderr()
    );
}
