//! The only instance behind an inbound port serves on while its drain waits.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::stop::Stop;
use callboard_tests::{needs, wait};
use serde_json::json;

use crate::upstreams::redis::ask;
use crate::upstreams::stage::{LIMIT, Lines, Sidecar};

fn until_passing(node: &Node, service: &str, is_passing: bool) {
    let path = format!("/v1/health/service/{service}?passing");
    wait::until_true("the status of the instance", LIMIT, || {
        (node.http.get(&path).json() != json!([])) == is_passing
    });
}

/// Responds to `/inner`. For any other path, tells that it has arrived, and calls `/inner` at `next`
/// as soon as that is known.
fn respond(
    mut stream: &TcpStream,
    arrived: &mpsc::Sender<()>,
    next: &OnceLock<SocketAddr>,
) -> io::Result<()> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let head: String = lines.take_while(|line| !line.is_empty()).collect();
    let mut status = 200;
    if head.starts_with("GET /outer") {
        arrived.send(()).map_err(io::Error::other)?;
        status = Http::new(*next.wait())
            .request("GET", "/inner", b"")?
            .status;
    }
    write!(
        stream,
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
    )
}

#[test]
fn a_handler_reaches_its_own_service_by_its_sidecar_or_another() -> io::Result<()> {
    let node = Node::dev();
    for service in ["direct", "indirect", "published"] {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let port = listener.local_addr()?.port();
        let (arrived, arrivals) = mpsc::channel();
        let next = Arc::new(OnceLock::new());
        let of_application = Arc::clone(&next);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let arrived = arrived.clone();
                let next = Arc::clone(&of_application);
                thread::spawn(move || respond(&stream, &arrived, &next));
            }
        });

        let calling = format!("upstreams = ['{service}=0']");
        let serving = format!("service.name = '{service}'\nservice.port = {port}");
        let entry = if service == "published" {
            let inbound = free_port();
            format!(
                "inbound.listen = '127.0.0.1:{inbound}'
                service.address = '127.0.0.1'
                service.published_port = {inbound}"
            )
        } else {
            "inbound.listen = 0".to_owned()
        };
        let mut own = Sidecar::start(&node, &format!("{serving}\n{entry}\n{calling}"));
        let other = Sidecar::start(&node, &calling).ready();
        let outside = Http::new(other.port(service));
        let request = thread::spawn(move || outside.request("GET", "/outer", b""));
        arrivals.recv_timeout(LIMIT).map_err(io::Error::other)?;

        own.process.terminate();
        until_passing(&node, service, false);
        wait::until_true("the drain to reach its callers", LIMIT, || {
            [&own, &other].iter().all(|sidecar| {
                let upstreams = sidecar.admin().get("/upstreams").json();
                let mut upstreams = upstreams.as_array().into_iter().flatten();
                upstreams.any(|it| it["instances"][0]["health"] == "critical")
            })
        });
        next.get_or_init(|| if service == "direct" { &own } else { &other }.port(service));

        // The drain would take 30 s.
        own.process.wait(Duration::from_secs(20));
        assert_eq!(request.join().expect("it does not panic")?.status, 200);
    }
    Ok(())
}

#[test]
#[ignore = "needs redis-server: cargo verify"]
fn redis_takes_new_connections_while_its_drain_waits_for_one_that_never_ends() -> io::Result<()> {
    const DRAIN: Duration = Duration::from_secs(15);
    let node = Node::dev();
    let data = tempfile::tempdir()?;
    let port = free_port().to_string();
    let control = format!("http://{}", node.http.address);
    let start = || {
        let mut command = std::process::Command::new(callboard_tests::binaries::sidecar());
        command
            .args(["run", "--control", &control, "--service", "redis"])
            .args(["--port", &port, "--inbound", "127.0.0.1:0"])
            .args(["--protocol", "tcp", "--drain", &format!("{DRAIN:?}"), "--"])
            .arg(needs::program("redis-server"))
            .args(["--port", &port, "--bind", "127.0.0.1", "--dir"])
            .arg(data.path());
        callboard_tests::process::Process::start(&mut command)
    };

    let mut old = start();
    let caller = Sidecar::start(&node, "upstreams = ['redis=0,protocol=tcp']").ready();
    let redis = caller.port("redis");
    let mut sentinel = Lines::open(redis)?;
    assert_eq!(sentinel.ask("PING")?, "+PONG");

    let stop = Stop::default();
    let longest = thread::scope(|scope| {
        scope.spawn(move || {
            while sentinel.ask("PING").is_ok() {
                thread::sleep(Duration::from_millis(500));
            }
        });
        let load = scope.spawn(|| {
            let mut longest = Duration::ZERO;
            let mut last_success = Instant::now();
            loop {
                let is_last = stop.is_set();
                if ask(redis, "INCR calls").is_ok() {
                    longest = longest.max(last_success.elapsed());
                    last_success = Instant::now();
                }
                if is_last {
                    return longest.max(last_success.elapsed());
                }
                thread::sleep(Duration::from_millis(100));
            }
        });

        let stopping = stop.guard();
        old.terminate();
        old.wait(LIMIT);
        let _new = start();
        until_passing(&node, "redis", true);
        drop(stopping);
        load.join().expect("it does not panic")
    });

    eprintln!("figure: the longest time without a response of Redis: {longest:.1?}");
    assert!(longest < DRAIN * 2 / 3);
    Ok(())
}
