//! The life of a host: what was registered with its agent stays registered, whatever happens to the
//! agent, the servers and the catalog.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::stop::Stop;
use callboard_tests::{binaries, length, wait};
use serde_json::{Value, json};

/// How long the catalog may differ from what is registered with the agent. On a quiet machine it
/// takes less than five seconds, which the test prints.
const REPAIR_MAX: Duration = LONG;

/// The services on a node, each with its passing checks, as the catalog of a member lists them.
fn listed(member: &Member, node: &str) -> Option<BTreeSet<String>> {
    let checks = member.get(&format!("/v1/health/node/{node}"))?;
    let node = member.get(&format!("/v1/catalog/node/{node}"))?;
    let passing = |service: &str| {
        let of = |check: &&Value| check["ServiceID"] == service && check["Status"] == "passing";
        let ids = checks
            .as_array()
            .into_iter()
            .flatten()
            .filter(of)
            .map(|check| text(&check["CheckID"]));
        ids.collect::<Vec<_>>().join(",")
    };
    let services = node["Services"].as_object()?.keys();
    Some(services.map(|id| format!("{id} {}", passing(id))).collect())
}

fn wait_for_services(when: &str, server: &Member, node: &str, services: &[impl AsRef<str>]) {
    let wanted = services
        .iter()
        .map(|service| service.as_ref().to_owned())
        .collect();
    let mut last = None;
    let begun = Instant::now();
    let found = wait::within(REPAIR_MAX, || {
        last = listed(server, node);
        (last.as_ref() == Some(&wanted)).then_some(())
    });
    assert!(
        found.is_some(),
        "{when}: expected {wanted:?}, found {last:?}"
    );
    println!(
        "figure: {when}: the services of a host are listed after {:.1} s",
        begun.elapsed().as_secs_f64()
    );
}

/// The number of services that are registered over HTTP.
const SERVICES: usize = 20;
/// The environment variable for how long no server responds in the test, such as `60s`.
const OUTAGE_VARIABLE: &str = "CALLBOARD_OUTAGE";
/// The default: until the agents follow servers of another cluster.
const OUTAGE: Duration = Duration::from_secs(6);

/// Three servers, which start again at the same addresses.
fn servers(dir: &Path) -> Vec<Member> {
    let flags = ["-server", "-bootstrap-expect", "3"];
    let servers: Vec<Member> = ["s1", "s2", "s3"]
        .map(|name| Member::start(name, dir, &with_fixed_ports(&flags)))
        .into();
    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    servers.iter().for_each(wait_for_leader);
    servers
}

/// Asks an agent for a service until the test ends. A response may be old, but there is one at any
/// time.
fn call_until(stop: &Stop, agent: Http) -> usize {
    let mut calls = 0;
    while !stop.is_set() {
        let reply = agent
            .request("GET", "/v1/health/service/web?passing&stale", b"")
            .expect("the agent answers");
        assert_eq!(reply.status, 200, "{}", reply.text());
        calls += 1;
    }
    calls
}

#[test]
#[expect(
    clippy::too_many_lines,
    reason = "one scenario, whose steps build on each other"
)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
fn services_of_a_host_survive_whatever_happens_to_agent_and_servers() {
    let outage =
        length::from_env(OUTAGE_VARIABLE, OUTAGE).unwrap_or_else(|error| panic!("{error}"));
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let backend = Backend::start("fine");
    let address = backend.address.to_string();
    let mut servers = servers(dir.path());
    let defined = |n: usize| {
        let check = json!({
            "id": format!("defined-{n}-tcp"),
            "name": "tcp",
            "tcp": address,
            "interval": "1s",
        });
        json!({"name": format!("defined-{n}"), "port": 80, "check": check})
    };
    let settings = json!({"services": (1..=5).map(defined).collect::<Vec<_>>()}).to_string();
    let mut host = Member::configured("host", dir.path(), &[], &settings);
    let other = Member::start("other", dir.path(), &with_fixed_ports(&[]));
    host.join(&servers[0]);
    other.join(&servers[1]);
    wait_for_leader(&other);
    let empty = servers[0].http.get("/v1/snapshot").ok().body;
    let register = |agent: &Member, id: &str| {
        let check = json!({
            "CheckID": format!("{id}-tcp"),
            "Name": "tcp",
            "TCP": address,
            "Interval": "1s",
        });
        let service = json!({"ID": id, "Name": "web", "Port": 8080, "Check": check});
        agent.put("/v1/agent/service/register", service.to_string().as_bytes());
    };
    let web = |n: usize| format!("web-{n}");
    (1..=SERVICES).for_each(|n| register(&host, &web(n)));
    let with_check = |id: String| format!("{id} {id}-tcp");
    let all = |numbers: RangeInclusive<usize>| -> Vec<String> {
        numbers
            .map(web)
            .chain((1..=5).map(|n| format!("defined-{n}")))
            .map(with_check)
            .collect()
    };
    let present = all(1..=SERVICES);
    wait_for_services("registered", &servers[0], "host", &present);

    let stop = Stop::default();
    std::thread::scope(|scope| {
        let caller = other.http;
        let stop = &stop;
        let _running = stop.guard();
        scope.spawn(move || call_until(stop, caller));

        host.process.terminate();
        host.process.wait(LONG);
        wait::until_true("the agent to leave the catalog", LONG, || {
            servers[0]
                .get("/v1/catalog/node/host")
                .is_some_and(|node| node.is_null())
        });
        host.restart();
        wait_for_services("stopped and started", &servers[0], "host", &present);

        host.restart();
        wait_for_services("killed and started", &servers[0], "host", &present);

        let delete = |body: &str| servers[0].put("/v1/catalog/deregister", body.as_bytes());
        delete(r#"{"Node": "host", "ServiceID": "web-2"}"#);
        wait_for_services(
            "a service deregistered by mistake",
            &servers[0],
            "host",
            &present,
        );
        delete(r#"{"Node": "host"}"#);
        wait_for_services(
            "the node deregistered by mistake",
            &servers[0],
            "host",
            &present,
        );

        servers[0].put("/v1/snapshot", &empty);
        wait_for_services("an older snapshot restored", &servers[0], "host", &present);

        host.process.kill();
        let control = Command::new(binaries::control());
        host = Member::at("127.0.0.9", control, "host", dir.path(), &[], &settings);
        wait_for_services(
            "returned with another address",
            &servers[0],
            "host",
            &present,
        );
        wait::until_true("callers to be sent to the new address", REPAIR_MAX, || {
            let found = other
                .get("/v1/health/service/web?passing")
                .expect("the agent answers");
            let rows = found.as_array().expect("a list");
            rows.len() == SERVICES && rows.iter().all(|row| row["Node"]["Address"] == "127.0.0.9")
        });

        for server in &mut servers {
            server.process.kill();
        }
        let down = Instant::now();
        register(&host, &web(SERVICES + 1));
        host.put("/v1/agent/service/deregister/web-1", b"");
        let own = host
            .get("/v1/agent/services")
            .expect("the agent lists its services");
        assert_eq!(
            own.as_object().map(serde_json::Map::len),
            Some(SERVICES + 5)
        );
        wait::until_true("the end of the outage", outage * 2, || {
            down.elapsed() > outage
        });
        servers.iter_mut().for_each(Member::restart);
        servers.iter().for_each(wait_for_leader);
        let present = all(2..=SERVICES + 1);
        wait_for_services(
            "changed while no server answered",
            &servers[0],
            "host",
            &present,
        );

        for server in &mut servers {
            server.process.kill();
            std::fs::remove_dir_all(dir.path().join(&server.name))
                .expect("the server has a data directory");
        }
        servers.iter_mut().for_each(Member::restart);
        servers[1].join(&servers[0]);
        servers[2].join(&servers[0]);
        servers.iter().for_each(wait_for_leader);
        wait::until_true("the agents to follow the new servers", LONG, || {
            let members = servers[0].members();
            ["host", "other"]
                .iter()
                .all(|agent| members.contains(&((*agent).to_owned(), 1)))
        });
        wait_for_services(
            "with servers that lost their data",
            &servers[0],
            "host",
            &present,
        );
    });
}

/// The release before local state kept services in the catalog only; its agents had a copy of it.
#[test]
fn an_agent_without_local_state_takes_its_services_from_its_copy_of_the_registry() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", dir.path());
    let mut agent = Member::configured("agent", dir.path(), &[], r#"{"read_replica": true}"#);
    agent.join(&server);
    wait_for_leader(&agent);
    agent.put(
        "/v1/agent/service/register",
        br#"{"Name": "web", "Port": 8080}"#,
    );
    agent.put(
        "/v1/agent/service/register",
        br#"{"Name": "db", "Port": 5432}"#,
    );
    wait_for_services("registered", &server, "agent", &["db ", "web "]);
    agent.process.terminate();
    agent.process.wait(LONG);
    std::fs::remove_dir_all(dir.path().join("agent/local-state"))
        .expect("the agent has local state");
    std::fs::write(dir.path().join("agent.json"), "{}")
        .expect("writing the configuration succeeds");
    wait::until_true("the agent to leave the catalog", LONG, || {
        server
            .get("/v1/catalog/node/agent")
            .is_some_and(|node| node.is_null())
    });
    agent.restart();
    wait_for_leader(&agent);
    wait_for_services("started", &server, "agent", &["db ", "web "]);
    let left = std::fs::read_dir(dir.path().join("agent")).expect("the data directory exists");
    let left: Vec<String> = left
        .flatten()
        .map(|file| file.file_name().to_string_lossy().into_owned())
        .collect();
    assert!(
        !left
            .iter()
            .any(|file| file.starts_with("log") || file.starts_with("state-")),
        "the copy is deleted: {left:?}"
    );
}
