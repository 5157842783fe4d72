//! Clients leave a server that responds but has no leader, and keep what they have when no server
//! has one.

mod front;

use std::net::IpAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use callboard::Client;
use callboard::proto::api::query::{Consistency, ReadOptions};
use callboard_tests::backend::Backend;
use callboard_tests::dns::Dns;
use callboard_tests::http::Http;
use callboard_tests::member::{LONG, Member, leader_of, text, wait_for_voters};
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use self::front::{ADVERTISED, Front};
use crate::xds_stream::XdsStream;

/// Starts three servers and an agent. The first server is the follower that the agent asks; the
/// front is its own.
fn cluster(dir: &std::path::Path, runtime: &Runtime) -> ([Member; 3], Member, Front) {
    let flags = [
        "-server",
        "-bootstrap-expect",
        "3",
        "-advertise",
        ADVERTISED,
        "-grpc-port",
        "0",
    ];
    let mut servers = ["s1", "s2", "s3"].map(|name| Member::start(name, dir, &flags));
    let front = |server| {
        runtime
            .block_on(Front::of(server))
            .expect("the ports are free")
    };
    let mut fronts: Vec<Front> = servers.iter().map(front).collect();
    servers[1..]
        .iter()
        .for_each(|server| server.join(&servers[0]));
    wait_for_voters(&servers);
    let agent = Member::start("agent", dir, &["-dns-port", "0", "-grpc-port", "0"]);
    agent.join(&servers[0]);
    let asked = wait::until("the agent to ask a follower", LONG, || {
        let leader = leader_of(&agent);
        let log = agent.process.stderr();
        let line = log
            .lines()
            .rfind(|line| line.contains("asking a server for this client agent"))?;
        fronts
            .iter()
            .position(|front| line.contains(&front.rpc) && front.rpc != leader)
    });
    servers.swap(0, asked);
    (servers, agent, fronts.swap_remove(asked))
}

fn register(server: &Member, service: &str, id: &str, address: &str, port: u16) {
    let row =
        json!({"Node": id, "Address": address, "Service": {"Service": service, "Port": port}});
    wait::until_true("a registration", LONG, || {
        server.http.put_json("/v1/catalog/register", &row).status == 200
    });
}

#[test]
#[allow(clippy::print_stdout, reason = "the test reports a figure")]
#[expect(
    clippy::too_many_lines,
    reason = "one scenario, whose steps build on each other"
)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
fn clients_leave_a_server_that_is_cut_off_and_keep_their_state_without_any_leader() {
    let dir = tempfile::tempdir().expect("a directory");
    let runtime = Runtime::new().expect("a runtime");
    let (mut servers, agent, front) = cluster(dir.path(), &runtime);
    let old = Backend::start("old");
    let new = Backend::start("new");
    register(&servers[0], "web", "a", "10.0.0.1", 80);
    register(&servers[0], "api", "old", "127.0.0.1", old.address.port());
    servers[0].put("/v1/kv/key", b"1");

    let _entered = runtime.enter();
    let addresses = servers
        .each_ref()
        .map(|server| server.http.address.to_string());
    let client = || {
        Client::builder()
            .servers(addresses.clone())
            .build()
            .expect("the settings are valid")
    };
    let streaming = client();
    let blocking = client();
    let mut watch = streaming.watch("web").expect("a valid name");
    runtime
        .block_on(watch.ready(1, LONG))
        .expect("the first instance");
    let mut key = blocking.kv().watch::<u32>("key").expect("a valid key");
    runtime
        .block_on(key.wait_for(|key| key.value.is_some()))
        .expect("the first value");
    let mut sidecar = Command::new(binaries::sidecar());
    let sidecar = Process::start(
        sidecar
            .args(["--upstream", "api=127.0.0.1:0"])
            .env("CALLBOARD_HTTP_ADDR", addresses.join(",")),
    );
    let ports: Value =
        serde_json::from_str(&sidecar.line(LONG)).expect("the sidecar prints its addresses");
    let upstream = Http::new(
        text(&ports["upstreams"]["api"])
            .parse()
            .expect("an address"),
    );
    wait::until_true("a first call", LONG, || upstream.get("/").text() == "old");
    let mut xds = XdsStream::open(servers[0].http, "").expect("a stream");
    assert!(
        xds.response()
            .is_some_and(|endpoints| endpoints.contains("10.0.0.1"))
    );
    let http = agent.http;
    let index = agent.http.get("/v1/kv/key").index();
    let blocked = std::thread::spawn(move || {
        http.get(&format!("/v1/kv/key?raw&stale&index={index}&wait=60s"))
            .text()
    });
    let dns = Dns::new(agent.dns.expect("the agent serves DNS"));

    front.cut.cancel();
    let cut = Instant::now();
    register(&servers[1], "web", "b", "10.0.0.2", 80);
    register(&servers[1], "api", "new", "127.0.0.1", new.address.port());
    servers[1].put("/v1/kv/key", b"2");
    let outdated = || {
        let current = [
            ("change stream", watch.snapshot().members().len() == 2),
            ("blocking query", key.current().value.as_deref() == Some(&2)),
            (
                "sidecar",
                (0..32).any(|_| upstream.get("/").text() == "new"),
            ),
            (
                "DNS at the agent",
                dns.addresses("web.service.consul")
                    .contains(&IpAddr::from([10, 0, 0, 2])),
            ),
        ];
        current
            .into_iter()
            .filter(|(_, is_current)| !is_current)
            .map(|(client, _)| client)
            .collect::<Vec<_>>()
    };
    let all_current = || {
        wait::within(Duration::from_secs(20), || {
            outdated().is_empty().then_some(())
        })
        .is_some()
    };
    assert!(
        all_current(),
        "still at the server that is cut off: {:?}",
        outdated()
    );
    assert_eq!(blocked.join().expect("a response"), "2");
    assert_eq!(xds.response(), None);
    println!("all clients left the server within {:.1?}", cut.elapsed());
    assert!(
        XdsStream::open(servers[0].http, "").is_none(),
        "a gRPC client must try its next address"
    );
    wait::until_true("xDS at the agent", LONG, || {
        XdsStream::open(agent.http, "")
            .and_then(|mut xds| xds.response())
            .is_some_and(|all| all.contains("10.0.0.2"))
    });
    assert_eq!(servers[0].http.get("/v1/status/ready").status, 503);

    // Only the server with the older state is left.
    servers[1..]
        .iter_mut()
        .for_each(|server| server.process.kill());
    wait::until_true("the agent to give up its servers", LONG, || {
        agent.process.stderr().contains("follows the next one")
    });
    wait::until_true("the watch to fail", LONG, || watch.error().is_some());
    assert!(all_current(), "back in time: {:?}", outdated());
    assert_eq!(agent.http.get("/v1/kv/key?raw&stale").text(), "2");
    let stale = ReadOptions {
        consistency: Consistency::Stale,
        ..ReadOptions::default()
    };
    let read = runtime
        .block_on(client().kv().get("key", &stale))
        .expect("a new client gets what there is");
    assert!(read.value.is_some() && !read.meta.known_leader);
}
