//! A rolling upgrade of three servers from the released binary to the present one, under load, and
//! the way back. The servers are on a network, and begin without a gossip key.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread;

use callboard_tests::http::Http;
use callboard_tests::member::{
    GOSSIP_KEY, LONG, Member, has_settled_voters, text, wait_for_leader,
};
use callboard_tests::network::Network;
use callboard_tests::stop::Stop;
use callboard_tests::stored::LAST;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

/// The number of writers.
const WRITERS: usize = 4;

/// How a server is started.
#[derive(Clone)]
struct Step {
    program: PathBuf,
    settings: Value,
    is_insecure: bool,
}

/// The first step is the cluster of the last release. After one way there and back, the others
/// bring in a gossip key.
fn steps() -> Vec<Step> {
    let step = |program: PathBuf, is_insecure, mut settings: Value| {
        settings["leave_on_terminate"] = false.into();
        Step {
            program,
            settings,
            is_insecure,
        }
    };
    let present = |is_insecure, settings| step(binaries::control(), is_insecure, settings);

    let released = step(LAST.control(), true, json!({"encrypt": ""}));
    vec![
        released.clone(),
        present(true, json!({"encrypt": ""})),
        released,
        present(
            true,
            json!({"encrypt": GOSSIP_KEY, "encrypt_verify_incoming": false, "encrypt_verify_outgoing": false}),
        ),
        present(
            true,
            json!({"encrypt": GOSSIP_KEY, "encrypt_verify_incoming": false}),
        ),
        present(false, json!({"encrypt": GOSSIP_KEY})),
    ]
}

/// Whether a member reports all three servers as healthy voters.
fn is_healthy(member: &Member) -> bool {
    member
        .get("/v1/operator/autopilot/health")
        .is_some_and(|health| has_settled_voters(&health, 3))
}

/// Restarts a server with another program on the same data directory, as a service manager does.
fn exchange(
    servers: &mut [Member],
    ports: &[[String; 3]],
    at: usize,
    step: &Step,
    place: Place<'_>,
) {
    servers[at].process.terminate();
    assert!(
        servers[at].process.wait(LONG).success(),
        "{}",
        servers[at].process.stderr()
    );
    let name = servers[at].name.clone();
    let ports = ports[at].clone();
    servers[at] = start(&name, step, place, &ports);
    wait::until_true("the server to be healthy again", LONG * 2, || {
        servers.iter().all(is_healthy)
    });
}

/// The ports of a server: HTTP, between nodes, gossip.
fn ports(server: &Member) -> [String; 3] {
    let own = server.get("/v1/agent/self").expect("the agent's own data");
    let member = &own["Member"];
    [
        server.http.address.port().to_string(),
        text(&member["Tags"]["port"]),
        member["Port"].to_string(),
    ]
}

/// The network of the servers, and the directory of their files.
type Place<'a> = (&'a Network, &'a Path);

fn start(name: &str, step: &Step, (network, dir): Place<'_>, ports: &[String; 3]) -> Member {
    let [http, server, gossip] = ports;
    let flags = [
        "-server",
        "-bootstrap-expect",
        "3",
        "-http-port",
        http,
        "-server-port",
        server,
        "-serf-lan-port",
        gossip,
    ];
    let mut command = network.inside(&step.program);
    command.env("CALLBOARD_INSECURE", step.is_insecure.to_string());
    Member::at(
        &network.far,
        command,
        name,
        dir,
        &flags,
        &step.settings.to_string(),
    )
}

#[test]
#[ignore = "needs the last release: cargo verify long upgrade"]
fn long_servers_are_upgraded_under_load() {
    let steps = steps();
    let network = Network::make("upgrade").expect("a namespace can be made");
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let place = (&network, dir.path());
    let free = [0; 3].map(|port: u16| port.to_string());
    let mut servers: Vec<Member> = ["s1", "s2", "s3"]
        .map(|name| start(name, &steps[0], place, &free))
        .into();
    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    servers.iter().for_each(wait_for_leader);
    wait::until_true("three healthy voters", LONG * 2, || {
        servers.iter().all(is_healthy)
    });
    let ports: Vec<[String; 3]> = servers.iter().map(ports).collect();
    let addresses: Vec<SocketAddr> = servers.iter().map(|server| server.http.address).collect();
    let stop = Stop::default();
    let written = thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                let addresses = &addresses;
                let stop = &stop;
                scope.spawn(move || write_until(writer, addresses, stop))
            })
            .collect();
        let running = stop.guard();
        for step in &steps[1..] {
            for at in 0..3 {
                exchange(&mut servers, &ports, at, step, place);
            }
        }
        drop(running);
        writers
            .into_iter()
            .map(|writer| writer.join().expect("every write succeeds"))
            .collect::<Vec<usize>>()
    });
    for (writer, count) in written.iter().enumerate() {
        let keys = servers[0]
            .get(&format!("/v1/kv/{writer}/?keys"))
            .expect("keys");
        assert_eq!(
            keys.as_array().map(Vec::len),
            Some(*count),
            "writes of {writer} are lost"
        );
    }

    for [_, port, _] in &ports {
        let stranger = Http::new(
            format!("{}:{port}", network.far)
                .parse()
                .expect("an address"),
        );
        assert!(
            stranger
                .request("GET", "/internal/http/v1/kv/?keys", b"")
                .is_err()
        );
    }
    println!(
        "figure: {} writes during five rolling restarts, none failed or lost",
        written.iter().sum::<usize>()
    );
}

/// Writes new keys until the end, each at the next server that accepts it, and returns how many
/// there are.
fn write_until(writer: usize, addresses: &[SocketAddr], stop: &Stop) -> usize {
    let mut count = 0;
    while !stop.is_set() {
        let path = format!("/v1/kv/{writer}/{count}");
        let mut turn = writer;
        wait::until_true("one of three servers to accept a write", LONG, || {
            turn += 1;
            let reply = Http::new(addresses[turn % addresses.len()]).request("PUT", &path, b"x");
            reply.is_ok_and(|reply| reply.status == 200)
        });
        count += 1;
    }
    count
}
