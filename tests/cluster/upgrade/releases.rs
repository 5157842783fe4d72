//! Releases of services that a released server has stored in resolvers, and released nodes and
//! callers beside the rows that replace them.

use std::path::Path;
use std::process::Command;

use callboard_tests::backend::Backend;
use callboard_tests::datacenter::WanServer;
use callboard_tests::http::Http;
use callboard_tests::member::{LONG, Member, bootstrapped, wait_for_leader};
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

use super::data::start;
use super::mixed::start_released;

/// Registers the versions 1 and 2 of a service, each of which responds with its version.
fn deploy(http: Http, service: &str) -> [Backend; 2] {
    ["1", "2"].map(|version| {
        let backend = Backend::start(version);
        let row = json!({
            "ID": format!("{service}-{version}"),
            "Service": service,
            "Port": backend.address.port(),
            "Meta": {"version": version},
        });
        let body = json!({"Node": "external", "Address": "127.0.0.1", "Service": row});
        http.put_json("/v1/catalog/register", &body);
        backend
    })
}

/// Takes version 2 to 25 %, and then makes a request.
fn release(http: Http, service: &str, request: &str) {
    let path = format!("/v1/release/{service}");
    http.put_json(&path, &json!({"Version": "2", "Steps": [25]}));
    wait::until_true("the first step", LONG, || {
        http.get(&path).json()[0]["Current"]["Percent"] == 25
    });
    let _ = http.put(&format!("{path}?{request}"), "").ok();
}

fn until_passing(http: Http, service: &str, count: usize) {
    wait::until_true(&format!("{count} instances of {service}"), LONG, || {
        let reply = http.get(&format!("/v1/health/service/{service}?passing"));
        reply.status == 200 && reply.json().as_array().map(Vec::len) == Some(count)
    });
}

/// The config entries without their indexes.
fn entries(http: Http) -> Vec<Value> {
    let mut entries = Vec::new();
    for kind in ["resolver", "splitter", "defaults"] {
        let listed = http.get(&format!("/v1/config/service-{kind}")).ok().json();
        entries.extend(listed.as_array().into_iter().flatten().cloned());
    }
    for entry in &mut entries {
        entry["ModifyIndex"].take();
    }
    entries
}

pub(super) fn releases_survive_in_the_data_directory_and_in_a_snapshot(commit: &str) {
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let [data, empty] = ["data", "empty"].map(|name| directory.path().join(name));
    let old = start(commit, &data, &[]);
    let resolver = json!({"Kind": "service-resolver", "Name": "bad", "ConnectTimeout": "3s"});
    old.http.put_json("/v1/config", &resolver);
    let written = entries(old.http);
    let _instances = [deploy(old.http, "bad"), deploy(old.http, "slow")];
    release(old.http, "bad", "abort");
    release(old.http, "slow", "pause");
    let decisions = |http: Http| {
        ["bad", "slow"].map(|service| {
            let report = http.get(&format!("/v1/release/{service}")).ok().json();
            let earlier = report[0]["Earlier"].as_array().expect("a list");
            let fields = ["Release", "Label", "State", "Percent", "Reason", "Time"];
            let all = earlier.iter().chain([&report[0]["Current"]]);
            Vec::from_iter(all.map(|decision| fields.map(|field| decision[field].clone())))
        })
    };
    let decided = decisions(old.http);
    let snapshot = old.http.get("/v1/snapshot").ok().body;
    drop(old);

    let check = |when: &str, node: &Node| {
        wait::until_true(&format!("{when}: the user's entries"), LONG, || {
            entries(node.http) == written
        });
        assert_eq!(decisions(node.http), decided, "{when}");
        until_passing(node.http, "bad", 1);
        until_passing(node.http, "slow", 2);
        let splitters = node.http.get("/v1/config/service-splitter?with-releases");
        let share = splitters.json()[0]["Splits"][1]["Weight"].as_f64();
        assert_eq!(share, Some(25.0), "{when}");
    };
    let upgraded = Node::durable(&data);
    check("upgraded", &upgraded);
    check("restarted", &upgraded.killed_and_started());
    let restored = Node::durable(&empty);
    let _ = restored.http.put("/v1/snapshot", snapshot).ok();
    check("restored", &restored);
}

pub(super) fn a_release_moves_when_the_last_server_is_upgraded(commit: &str) {
    let released = binaries::released(commit);
    let present = binaries::control();
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let ports = [free_port(), free_port()].map(|port| port.to_string());
    let first = |program: &Path| {
        let flags = ["-server", "-bootstrap", "-server-port", &ports[0]];
        start_released(program, "s1", directory.path(), &flags)
    };
    let second = |program: &Path, leader: &Member| {
        let flags = ["-server", "-read-replica", "-server-port", &ports[1]];
        let member = start_released(program, "s2", directory.path(), &flags);
        member.join(leader);
        wait_for_leader(&member);
        member
    };

    let leader = first(&released);
    wait_for_leader(&leader);
    let mut follower = second(&released, &leader);
    let _instances = deploy(leader.http, "shop");
    release(leader.http, "shop", "abort");
    drop(leader);
    let leader = first(&present);
    leader.join(&follower);
    wait_for_leader(&leader);

    let refused = leader.http.put("/v1/release/shop?promote", "");
    assert_eq!(refused.status, 409, "{}", refused.text());
    assert!(refused.text().contains("upgrade all"), "{}", refused.text());
    let report = leader.http.get("/v1/release/shop").ok().json();
    assert_eq!(report[0]["Current"]["State"], "aborted");
    assert_eq!(entries(leader.http)[0]["DefaultSubset"], "release-old");
    assert!(follower.process.is_alive(), "{}", follower.process.stderr());

    drop(follower);
    let follower = second(&present, &leader);
    until_passing(follower.http, "shop", 1);
    assert_eq!(entries(leader.http), [Value::Null; 0]);
}

/// Starts a released sidecar, and returns its port for `shop`.
fn released_sidecar(commit: &'static str, at: Http) -> (Process, Http) {
    let mut command = Command::new(binaries::release(commit).file("bin/callboard-sidecar"));
    command.args(["--control", &format!("http://{}", at.address)]);
    command.args(["--upstream", "shop=127.0.0.1:0", "--admin", "127.0.0.1:0"]);
    let process = Process::start(command.env("CALLBOARD_CALLER", "till"));
    let ports: Value = serde_json::from_str(&process.line(LONG)).expect("the line is JSON");
    let address = serde_json::from_value(ports["upstreams"]["shop"].clone());
    (
        process,
        Http::new(address.expect("the line has the address")),
    )
}

fn until_all_reach(upstream: Http, version: &str) {
    wait::until_true(&format!("only calls to version {version}"), LONG, || {
        (0..40).all(|_| upstream.get("/").text() == version)
    });
}

pub(super) fn released_agents_and_callers_respect_an_abort(commit: &'static str) {
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", directory.path());
    let agent = start_released(&binaries::released(commit), "old", directory.path(), &[]);
    agent.join(&server);
    wait_for_leader(&agent);
    let _instances = deploy(server.http, "shop");
    // With most instances critical, a caller would call them all, if they had merely failed.
    let new = Backend::start("2");
    for id in ["2a", "2b", "2c"] {
        let port = new.address.port();
        let row = json!({"ID": id, "Name": "shop", "Port": port, "Meta": {"version": "2"}});
        agent.http.put_json("/v1/agent/service/register", &row);
    }
    until_passing(server.http, "shop", 5);
    let (_sidecar, upstream) = released_sidecar(commit, agent.http);

    release(agent.http, "shop", "abort");
    until_all_reach(upstream, "1");
    let _ = agent.http.put("/v1/release/shop?promote", "").ok();
    until_all_reach(upstream, "2");
}

pub(super) fn a_released_datacenter_gets_the_rules_of_a_release(commit: &'static str) {
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let settings = json!({"primary_datacenter": "dc1"});
    let primary = WanServer::alone("dc1", directory.path(), &settings);
    let port = free_port().to_string();
    let start = |program: &Path| {
        let flags = [
            "-server",
            "-bootstrap",
            "-datacenter",
            "dc2",
            "-serf-wan-port",
            &port,
        ];
        let command = Command::new(program);
        let settings = settings.to_string();
        let member = Member::at(
            "127.0.0.1",
            command,
            "dc2",
            directory.path(),
            &flags,
            &settings,
        );
        wait_for_leader(&member);
        WanServer {
            member,
            datacenter: "dc2".to_owned(),
            wan: format!("127.0.0.1:{port}"),
        }
    };
    let secondary = start(&binaries::released(commit));
    secondary.link(&primary);
    let _instances = [&primary, &secondary].map(|server| deploy(server.member.http, "shop"));

    release(primary.member.http, "shop", "abort");
    let (sidecar, upstream) = released_sidecar(commit, secondary.member.http);
    until_all_reach(upstream, "1");

    drop((sidecar, secondary));
    let upgraded = start(&binaries::control());
    until_passing(upgraded.member.http, "shop", 1);
    assert_eq!(entries(upgraded.member.http), [Value::Null; 0]);
}
