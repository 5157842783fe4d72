//! Ordinary events that clients must not notice: a large read, the restart of a server, the planned
//! stop of the leader, and a watcher that comes from another cluster.

use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use callboard_tests::http::{Connection, Http, Reply};
use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader, wait_for_voters};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::stop::Stop;
use callboard_tests::{binaries, wait};
use rustix::process::Signal;
use serde_json::json;

fn agent_of(server: &Member, dir: &Path) -> Member {
    let agent = Member::start("c1", dir, &[]);
    agent.join(server);
    wait_for_leader(&agent);
    agent
}

fn three_servers(dir: &Path) -> [Member; 3] {
    // An election that a busy machine causes is no planned stop.
    let patient = "performance { raft_multiplier = 4 }";
    let flags = ["-server", "-bootstrap-expect", "3", "-hcl", patient];
    let servers =
        ["s1", "s2", "s3"].map(|name| Member::start(name, dir, &with_fixed_ports(&flags)));
    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    wait_for_voters(&servers);
    servers
}

fn leader_among(servers: &[Member]) -> usize {
    wait::until("a leader", LONG, || {
        servers.iter().position(|server| {
            let own = server.get("/v1/agent/self");
            own.is_some_and(|own| own["Stats"]["raft"]["state"] == "Leader")
        })
    })
}

#[test]
fn a_large_response_holds_up_no_other_request() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(binaries::control());
    command.env("TOKIO_WORKER_THREADS", "1");
    let flags = ["-server", "-bootstrap"];
    let server = Member::at("127.0.0.1", command, "s1", dir.path(), &flags, "{}");
    server.put("/v1/kv/small", b"1");
    for number in 0..48 {
        server.put(&format!("/v1/kv/large/{number}"), &vec![b'v'; 500_000]);
    }

    let http = server.http;
    for accept in ["application/json", "application/x-ndjson"] {
        let begun = Instant::now();
        let large = thread::spawn(move || first_piece(http, "/v1/kv/large?recurse", accept));
        let mut longest = Duration::ZERO;
        while !large.is_finished() {
            let asked = Instant::now();
            _ = http.get("/v1/kv/small").ok();
            longest = longest.max(asked.elapsed());
            thread::sleep(Duration::from_millis(10));
        }
        large.join().unwrap();
        let whole = begun.elapsed();
        assert!(longest < whole / 2, "{accept}: {longest:?} of {whole:?}");
    }
}

/// Waits until more than the head of a response has arrived.
fn first_piece(http: Http, path: &str, accept: &str) {
    use std::io::{Read as _, Write as _};

    let mut stream = std::net::TcpStream::connect(http.address).expect("the server listens");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nAccept: {accept}\r\n\r\n");
    stream
        .set_read_timeout(Some(4 * LONG))
        .and_then(|()| stream.write_all(request.as_bytes()))
        .and_then(|()| stream.read_exact(&mut [0; 4096]))
        .expect("the server responds");
}

/// Registers a service with a UDP check, and returns the port that it probes. A port would not see
/// a TCP check.
fn probed_by(member: &Member) -> UdpSocket {
    let port = UdpSocket::bind("127.0.0.1:0").expect("loopback has a free port");
    port.set_nonblocking(true).expect("the socket is open");
    let address = port.local_addr().expect("the socket is open");
    let check = json!({"UDP": address, "Interval": "1s", "Timeout": "500ms"});
    let service = json!({"Name": "web", "Check": check});
    member.put("/v1/agent/service/register", service.to_string().as_bytes());
    port
}

/// The number of probes since the last call.
fn probes(port: &UdpSocket) -> usize {
    std::iter::from_fn(|| port.recv(&mut [0; 64]).ok()).count()
}

#[test]
fn a_restarted_server_does_not_probe_for_an_agent_that_it_has_not_found_yet() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = bootstrapped("s1", dir.path());
    let mut agent = agent_of(&server, dir.path());
    let of_server = probed_by(&server);
    let of_agent = probed_by(&agent);
    wait::until_true("both services and both members", LONG, || {
        let checks = server.get("/v1/health/state/passing");
        checks.is_some_and(|checks| checks.as_array().unwrap().len() == 4)
    });

    agent.process.kill();
    server.process.kill();
    _ = [&of_server, &of_agent].map(probes);
    server.restart();

    let mut own = 0;
    wait::until_true("three probes of the server's own service", LONG, || {
        own += probes(&of_server);
        own >= 3
    });
    assert_eq!(probes(&of_agent), 0);
}

#[test]
fn a_new_server_does_not_say_that_a_service_has_no_instances() {
    let dir = tempfile::tempdir().unwrap();
    let first = bootstrapped("s1", dir.path());
    first.put("/v1/agent/service/register", br#"{"Name": "web"}"#);
    let new = Member::start("s2", dir.path(), &["-server"]);
    let path = "/v1/health/service/web?stale";

    let reply = new.http.get(path);
    assert_eq!((reply.status, &*reply.text()), (500, "No cluster leader"));

    new.join(&first);
    wait::until_true("the instance", LONG, || {
        new.get(path).is_some_and(|rows| rows != json!([]))
    });
}

/// Sends writes of one kind until `stop` is set, and returns those that failed.
fn keep_writing(count: &AtomicUsize, stop: &Stop, write: impl Fn(usize) -> Reply) -> Vec<String> {
    let mut failed = Vec::new();
    let mut number = 0;
    while !stop.is_set() {
        number += 1;
        let reply = write(number);
        if reply.status != 200 || reply.text() == "false" {
            failed.push(format!("{} {}", reply.status, reply.text()));
        }
        count.fetch_add(1, Relaxed);
    }
    failed
}

#[test]
fn writes_through_a_client_agent_continue_when_the_leader_is_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let mut servers = three_servers(dir.path());
    let agent = agent_of(&servers[0], dir.path());
    let http = agent.http;
    let session = agent.put("/v1/session/create", br#"{"NodeChecks": [], "Checks": []}"#);
    let lock = format!("/v1/kv/lock?acquire={}", text(&session["ID"]));
    // A write that was applied twice would fail its condition.
    let create = |number| http.put(&format!("/v1/kv/new/{number}?cas=0"), "");
    let transact = |number| {
        let key = format!("txn/{number}");
        let operations = json!([{"KV": {"Verb": "cas", "Key": key, "Index": 0, "Value": "MQ=="}}]);
        http.put_json("/v1/txn", &operations)
    };

    let count = AtomicUsize::new(0);
    let stop = Stop::default();
    let more_writes = || {
        let before = count.load(Relaxed);
        wait::until_true("more writes", LONG, || count.load(Relaxed) > before + 20);
    };
    let failed = thread::scope(|scope| {
        let writers = [
            scope.spawn(|| keep_writing(&count, &stop, create)),
            scope.spawn(|| keep_writing(&count, &stop, transact)),
            scope.spawn(|| keep_writing(&count, &stop, |_| http.put(&lock, ""))),
        ];
        let running = stop.guard();
        for _ in 0..3 {
            more_writes();
            let leader = leader_among(&servers);
            servers[leader].process.terminate();
            assert!(servers[leader].process.wait(LONG).success());
            more_writes();
            servers[leader].restart();
            wait_for_voters(&servers);
        }
        drop(running);
        writers.map(|writer| writer.join().unwrap()).concat()
    });
    assert_eq!(failed, [""; 0]);
}

#[test]
fn a_query_waits_for_an_index_that_a_server_lacks_but_not_for_one_never_issued() {
    let dir = tempfile::tempdir().unwrap();
    let servers = three_servers(dir.path());
    let agent = agent_of(&servers[0], dir.path());
    agent.put("/v1/kv/a", b"1");

    for member in servers.iter().chain([&agent]) {
        for read in [
            "kv/a?",
            "kv/a?stale&",
            "health/service/web?",
            "operator/usage?",
            "agent/connect/ca/leaf/web?",
        ] {
            // The connection gives up long before the wait would end.
            let path = format!("/v1/{read}index=999999&wait=10m");
            assert!(member.http.get(&path).ok().index() < 999_999, "{path}");
        }
    }

    // The request is waiting at the follower when that continues, and so are the entries it lacks.
    let leader = leader_among(&servers);
    let follower = &servers[(leader + 1) % 3];
    follower.process.signal(Signal::STOP);
    servers[leader].put("/v1/kv/a", b"2");
    let index = servers[leader].http.get("/v1/kv/a").index();
    let mut connection = Connection::open(follower.http.address).unwrap();
    let target = format!("/v1/kv/a?stale&raw&index={index}&wait=10m");
    let request = format!("GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    connection.send(request.as_bytes()).unwrap();
    follower.process.signal(Signal::CONT);
    wait::until_true("the follower to catch up", LONG, || {
        follower.http.get("/v1/kv/a?stale&raw").text() == "2"
    });
    servers[leader].put("/v1/kv/a", b"3");
    assert_eq!(connection.reply("GET").unwrap().text(), "3");
}
