//! Rehearses the page "Migrate from Consul" with a real Consul, under constant lookups on both
//! sides.

mod holders;
mod stage;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use callboard_tests::http::Http;
use callboard_tests::node::MANAGEMENT;
use callboard_tests::wait;
use serde_json::json;

use crate::shell::Session;
use stage::{Host, LIMIT, Stage};

/// How long the other side may show a dead instance as passing.
const LAG: Duration = Duration::from_secs(5);

/// The sorted ports of the passing instances, for the anonymous token.
fn passing(side: Http, service: &str) -> Vec<u64> {
    let rows = Http::new(side.address)
        .get(&format!("/v1/health/service/{service}?passing"))
        .ok()
        .json();
    let mut ports = Vec::from_iter(
        rows.as_array()
            .into_iter()
            .flatten()
            .filter_map(|row| row["Service"]["Port"].as_u64()),
    );
    ports.sort_unstable();
    ports
}

fn dies(own: Http, other: Http, service: &str, port: u64) {
    wait::until_true("its own side to notice", LIMIT, || {
        !passing(own, service).contains(&port)
    });
    wait::until_true("the other side to follow", LAG, || {
        !passing(other, service).contains(&port)
    });
}

/// Creates a token with a policy of its own. Returns its path and secret.
fn token(side: Http, name: &str, rules: &str) -> (String, String) {
    side.put_json("/v1/acl/policy", &json!({"Name": name, "Rules": rules}));
    let token = side
        .put_json("/v1/acl/token", &json!({"Policies": [{"Name": name}]}))
        .json();
    let field = |name: &str| token[name].as_str().expect("a token has it").to_owned();
    (
        format!("/v1/acl/token/{}", field("AccessorID")),
        field("SecretID"),
    )
}

fn may_read(side: Http, secret: &str, key: &str) -> bool {
    side.request_as(Some(secret), "GET", &format!("/v1/kv/{key}"), b"")
        .expect("the agent responds")
        .status
        == 200
}

/// Both servers, with keys and an external service in Consul, where the anonymous token may look up
/// services.
fn stage() -> Stage {
    let stage = Stage::new();
    let consul = stage.consul.http;
    token(
        consul,
        "lookups",
        "node_prefix \"\" { policy = \"read\" }\nservice_prefix \"\" { policy = \"read\" }",
    );
    consul.put_json(
        "/v1/acl/token/00000000-0000-0000-0000-000000000002",
        &json!({"Policies": [{"Name": "lookups"}]}),
    );
    consul.put_json(
        "/v1/catalog/register",
        &json!({"Node": "db", "Address": "127.0.0.9", "Service": {"Service": "db", "Port": 9}}),
    );
    for key in ["app", "private"] {
        let _ = consul.put(&format!("/v1/kv/{key}"), "1").ok();
    }
    stage
}

/// Starts Consul on a host, and registers `web`, `job` and, in maintenance mode, `idle` over HTTP.
fn host(stage: &Stage, port: u64) -> Host {
    let name = format!("h{port}");
    let rules = format!(
        "node \"{name}\" {{ policy = \"write\" }}\nservice_prefix \"\" {{ policy = \"read\" }}"
    );
    let mut host = Host::new(
        &name,
        &json!({"agent": token(stage.consul.http, &name, &rules).1}),
    );
    stage.start_agent(&mut host, "consul agent");
    for service in [
        json!({
            "Name": "web",
            "Port": port,
            "Check": {"TCP": stage.consul.http.address, "Interval": "1s"},
        }),
        json!({"Name": "job", "Port": port, "Check": {"TTL": "10m"}}),
        json!({
            "Name": "idle",
            "Port": port,
            "Connect": {"SidecarService": {"Check": {"TTL": "10m"}}},
        }),
    ] {
        host.http.put_json("/v1/agent/service/register", &service);
    }
    for path in [
        "check/pass/service:job",
        "service/maintenance/idle?enable=true",
    ] {
        let _ = host.http.put(&format!("/v1/agent/{path}"), "").ok();
    }
    host
}

/// Looks up `web` and reads with a token on both sides, until the returned function is called.
fn constant_lookups(stage: &Stage, secret: String) -> impl FnOnce() + use<> {
    let sides =
        [&stage.consul, &stage.callboard].map(|side| (side.name.clone(), side.http, side.dns));
    let (stop, stopped) = mpsc::channel::<()>();
    let lookups = thread::spawn(move || {
        let mut lookups = 0;
        let mut doubled = 0;
        while stopped.recv_timeout(Duration::from_millis(50)) == Err(RecvTimeoutError::Timeout) {
            for (name, http, dns) in &sides {
                let mut ports = passing(*http, "web");
                lookups += 1;
                if ports.len() > 3 && name.starts_with("consul") {
                    doubled += 1;
                    ports.dedup();
                }
                assert_eq!(ports, [1, 2, 3], "HTTP at {name}");
                let ports: BTreeSet<u16> = dns
                    .services("web.service.consul")
                    .iter()
                    .map(|(port, _)| *port)
                    .collect();
                assert_eq!(ports, [1, 2, 3].into(), "DNS at {name}");
                assert!(
                    may_read(*http, &secret, "app") && !may_read(*http, &secret, "private"),
                    "rights at {name}"
                );
            }
        }
        // The full sync of a Consul agent shows a hidden host for a moment.
        assert!(
            doubled * 20 < lookups,
            "{doubled} of {lookups} lookups listed an instance twice"
        );
    });
    move || {
        drop(stop);
        lookups.join().expect("no lookup has failed");
    }
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn three_hosts_move_and_one_moves_back_without_a_missed_lookup() {
    let stage = stage();
    let [consul, callboard] = stage.sides();
    let [mut first, mut second, mut third] = [1, 2, 3].map(|port| host(&stage, port));
    let reader = |side, name| token(side, name, r#"key "app" { policy = "read" }"#);
    let revocation_arrives = |leader: Http, name| {
        let (path, secret) = reader(leader, name);
        stage.bridge("status");
        assert!(
            stage
                .sides()
                .iter()
                .all(|side| may_read(*side, &secret, "app"))
        );
        let _ = leader.delete(&path).ok();
        stage.bridge("status");
        assert!(
            stage
                .sides()
                .iter()
                .all(|side| !may_read(*side, &secret, "app"))
        );
    };
    let (_, secret) = reader(consul, "app");
    wait::until_true("all instances", LIMIT, || passing(consul, "web").len() == 3);
    stage.run(&stage.callboard, "callboard import", "");
    let mut bridge = stage.start(&stage.callboard, "callboard bridge consul", "");
    revocation_arrives(consul, "early");
    let end_lookups = constant_lookups(&stage, secret);

    let id = |side: Http| side.get("/v1/catalog/node/h1").json()["Node"]["ID"].clone();
    let before = id(consul);
    stage.replace(&mut first, Some("consul leave"), "callboard agent");
    assert_eq!(id(callboard), before);
    let _ = third.http.put("/v1/agent/check/fail/service:job", "").ok();
    dies(consul, callboard, "job", 3);
    stage.replace(&mut second, None, "callboard agent");
    stage.replace(&mut third, Some("consul leave"), "callboard agent");
    stage.bridge("cutover");
    callboard.put_json(
        "/v1/config",
        &json!({
            "Kind": "service-intentions",
            "Name": "db",
            "Sources": [{"Name": "web", "Action": "allow"}],
        }),
    );
    revocation_arrives(callboard, "late");
    assert_eq!(
        consul.get("/v1/connect/intentions").json()[0]["SourceName"],
        "web"
    );
    stage.until_moves_end();
    for side in stage.sides() {
        assert_eq!(
            (passing(side, "job"), passing(side, "idle")),
            ([1, 2].into(), [].into())
        );
    }
    assert_eq!(
        first
            .http
            .get("/v1/agent/services")
            .json()
            .as_object()
            .map(serde_json::Map::len),
        Some(4)
    );

    stage.replace(&mut first, Some("callboard leave"), "consul agent");
    stage.until_moves_end();
    assert_eq!(id(consul), before);
    stage.bridge("status");
    end_lookups();

    first.agent = None;
    second.agent = None;
    thread::scope(|scope| {
        scope.spawn(|| dies(consul, callboard, "web", 1));
        dies(callboard, consul, "web", 2);
    });
    stage.bridge("finish");
    assert!(bridge.0.wait(LIMIT).success());
    assert_eq!(
        (passing(callboard, "web"), passing(callboard, "db")),
        ([3].into(), [9].into())
    );
    assert!(
        !callboard
            .get("/v1/internal/ui/nodes")
            .text()
            .contains("callboard-bridge")
    );
    assert!(
        !callboard
            .get("/v1/kv/?keys")
            .text()
            .contains("callboard-bridge")
    );
}

#[test]
#[ignore = "needs Consul: cargo verify long bridge"]
fn long_the_mirrors_of_a_killed_bridge_become_critical_on_both_sides() {
    let stage = stage();
    let [consul, callboard] = stage.sides();
    callboard.put_json(
        "/v1/agent/service/register",
        &json!({"Name": "db", "Port": 8}),
    );
    let mut bridge = stage.start(&stage.callboard, "callboard bridge consul", "");
    stage.bridge("status");
    let seen = || stage.sides().map(|side| passing(side, "db"));
    assert_eq!(seen(), [[8, 9], [8, 9]]);
    let address = bridge
        .0
        .stderr()
        .split('/')
        .nth(2)
        .and_then(|text| text.parse().ok())
        .expect("an address");
    assert!(
        Http::new(address)
            .get("/metrics")
            .text()
            .contains("callboard_bridge_hosts{side=\"consul\"} 2\n")
    );
    bridge.0.kill();
    wait::until_true("the watchdogs", LIMIT, || seen() == [[9], [8]]);
    consul.put_json("/v1/catalog/deregister", &json!({"Node": "db"}));
    let _bridge = stage.start(&stage.callboard, "callboard bridge consul", "");
    stage.bridge("status");
    assert_eq!(seen(), [[8], [8]]);
    assert_eq!(callboard.get("/v1/catalog/node/db").json(), json!(null));
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn mirrored_rows_that_an_arriving_agent_does_not_know_are_removed() {
    let stage = stage();
    let [consul, callboard] = stage.sides();
    let mut host = host(&stage, 1);
    let _bridge = stage.start(&stage.callboard, "callboard bridge consul", "");
    let shows = |text: &str| {
        stage
            .sides()
            .map(|side| side.get("/v1/internal/ui/node/h1").text().contains(text))
    };
    for (from, start) in [(consul, "callboard agent"), (callboard, "consul agent")] {
        // The agent's token may not remove these rows, and they are not in its files.
        let check = json!({
            "CheckID": "stray-check",
            "Name": "stray",
            "ServiceID": "web",
            "Status": "passing",
        });
        wait::until_true("the host's own rows", LIMIT, || {
            passing(from, "web").contains(&1)
        });
        from.put_json(
            "/v1/catalog/register",
            &json!({
                "Node": "h1",
                "SkipNodeUpdate": true,
                "Service": {"Service": "stray"},
                "Check": check,
            }),
        );
        wait::until_true("the mirror", LIMIT, || shows("stray-check") == [true; 2]);
        stage.bridge("status");
        // An agent that is killed leaves the mirror in place.
        stage.replace(&mut host, None, start);
        wait::until_true("the rows to go", LIMIT, || {
            shows("stray") == [false; 2] && shows("service:web") == [true; 2]
        });
    }
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn readers_do_not_see_the_token_of_the_watchdog() {
    let stage = stage();
    let _bridge = stage.start(&stage.callboard, "callboard bridge consul", "");
    stage.bridge("status");
    for side in [&stage.consul, &stage.callboard] {
        let read = |path: &str| {
            Http::new(side.http.address)
                .get(&format!("/v1/{path}"))
                .text()
        };
        wait::until_true("the watchdog to run", LIMIT, || {
            read("agent/checks").contains("/v1/txn")
        });
        let of_node = ["health/node", "catalog/node", "internal/ui/node"]
            .map(|path| format!("{path}/{}", side.name));
        let of_service = [
            "health/service",
            "health/checks",
            "catalog/service",
            "agent/service",
            "agent/health/service/id",
        ]
        .map(|path| format!("{path}/callboard-bridge"));
        let lists = [
            "agent/checks",
            "agent/services",
            "health/state/any",
            "internal/ui/nodes",
        ]
        .map(str::to_owned);
        for path in of_node.iter().chain(&of_service).chain(&lists) {
            let text = read(path);
            assert!(
                text.contains("callboard-bridge") && !text.contains(MANAGEMENT),
                "{path} at {}: {text}",
                side.name
            );
        }
    }
}

/// Runs `consul lock` again and again on a host. Each holder writes two lines into the file.
fn contend(host: &Host, file: &Path) -> Session {
    let work = format!(
        "echo {0} >>{1}; sleep 0.3; echo {0} >>{1}",
        host.name,
        file.display()
    );
    host.shell(&format!(
        "while :; do consul lock -monitor-retry 20 job '{work}' || :; sleep 0.5; done"
    ))
}

/// Waits until each host has held the lock once more, and checks that no two have held it at once.
fn until_held(file: &Path, hosts: &[&str]) {
    let read = || std::fs::read_to_string(file).expect("the file exists");
    let before = read().len();
    wait::until_true("each contender to hold the lock", LIMIT, || {
        hosts.iter().all(|host| read()[before..].contains(host))
    });
    let lines = read();
    assert!(
        Vec::from_iter(lines.lines())
            .chunks(2)
            .all(|pair| pair.first() == pair.last()),
        "{lines}"
    );
}

#[test]
#[ignore = "cargo verify long bridge"]
fn long_a_move_outlasts_a_killed_server_and_a_restarted_bridge() {
    let mut stage = stage();
    stage.add_servers();
    let [consul, callboard] = stage.sides();
    let [mut first, mut second, third] = [1, 2, 3].map(|port| host(&stage, port));
    let mut bridge = stage.start(&stage.callboard, "callboard bridge consul", "");
    stage.bridge("status");
    stage.replace(&mut first, Some("consul leave"), "callboard agent");
    stage.replace(&mut second, None, "callboard agent");
    let holders = tempfile::NamedTempFile::new().expect("a file can be made");
    let _contenders = [&first, &third].map(|host| contend(host, holders.path()));
    let tokens_change = |step: &str| {
        for (at, (made, revoked)) in [(consul, callboard), (callboard, consul)]
            .into_iter()
            .enumerate()
        {
            let (path, secret) = token(
                if step == "late" { callboard } else { made },
                &format!("{step}{at}"),
                "",
            );
            let accepted = || {
                [consul, callboard].map(|side| {
                    side.request_as(Some(&secret), "GET", "/v1/acl/token/self", b"")
                        .expect("a reply")
                        .status
                })
            };
            wait::until_true("the token", LIMIT, || accepted() == [200; 2]);
            let _ = revoked.delete(&path).ok();
            wait::until_true("the revocation", LIMIT, || accepted() == [403; 2]);
        }
    };
    until_held(holders.path(), &["h1", "h3"]);
    stage.until_moves_end();

    stage.others[0].agent = None;
    second.agent = None;
    tokens_change("killed");
    dies(callboard, consul, "web", 2);
    bridge.0.terminate();
    bridge.0.wait(LIMIT);
    bridge = stage.start(&stage.callboard, "callboard bridge consul", "");
    stage.bridge("status");
    tokens_change("restarted");
    until_held(holders.path(), &["h1", "h3"]);
    stage.bridge("cutover");
    tokens_change("late");
    until_held(holders.path(), &["h1"]);
    assert_eq!(stage.sides().map(|side| passing(side, "web")), [[1, 3]; 2]);
    bridge.0.kill();
    wait::until_true("the watchdogs of the other servers", LIMIT, || {
        passing(consul, "web") == [3]
    });
    until_held(holders.path(), &["h1"]);
}

/// Everything in Consul, without the indexes and outputs that a returning agent renews.
fn contents(consul: Http) -> Vec<String> {
    let paths = "internal/ui/nodes kv/?recurse session/list acl/tokens acl/policies \
                 connect/intentions query agent/checks";
    let texts = paths
        .split(' ')
        .map(|path| format!("{:#}", consul.get(&format!("/v1/{path}")).ok().json()));
    let is_lasting = |line: &&str| !line.contains("Index\":") && !line.contains("\"Output\":");
    Vec::from_iter(texts)
        .join("\n")
        .lines()
        .filter(is_lasting)
        .map(str::to_owned)
        .collect()
}

#[test]
#[ignore = "needs Consul: cargo verify long bridge"]
fn long_after_an_abort_consul_is_as_it_was_apart_from_the_writes_of_users() {
    let stage = stage();
    let [consul, callboard] = stage.sides();
    let mut host = host(&stage, 1);
    token(callboard, "own", "");
    wait::until_true("the instance", LIMIT, || passing(consul, "web") == [1]);
    wait::until_true("the first sync of each agent", LIMIT, || {
        ["consul-1", "h1"].iter().all(|node| {
            consul.get(&format!("/v1/catalog/node/{node}")).json()["Node"]["Meta"].is_object()
        })
    });
    let before = contents(consul);
    let mut bridge = stage.start(&stage.callboard, "callboard bridge consul", "");
    stage.bridge("status");
    stage.replace(&mut host, Some("consul leave"), "callboard agent");
    let _ = host.http.put("/v1/kv/users/early", "").ok();
    stage.bridge("cutover");
    let _ = host.http.put("/v1/kv/users/late", "").ok();
    let mut back = host.shell(
        "consul lock job true; callboard bridge cutover -to consul; ! callboard bridge abort",
    );
    assert!(
        back.0.wait(LIMIT).success()
            && back
                .0
                .stderr()
                .contains("services still run with Callboard on h1")
    );
    stage.until_moves_end();
    stage.replace(&mut host, Some("callboard leave"), "consul agent");
    stage.until_moves_end();
    stage.bridge("abort");
    assert!(bridge.0.wait(LIMIT).success());
    assert_eq!(
        consul.get("/v1/kv/users/?keys").json(),
        json!(["users/early", "users/late"])
    );
    let _ = consul.delete("/v1/kv/users/?recurse").ok();
    let after = contents(consul);
    let same = before
        .iter()
        .zip(&after)
        .take_while(|(before, after)| before == after)
        .count();
    assert_eq!(before[same..].join(""), after[same..].join(""));
}
