//! Operating a control node: first steps, signals, memory, metrics, console, and errors at the
//! start.

use std::net::UdpSocket;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

use callboard_tests::backend::Backend;
use callboard_tests::dns::RecordType;
use callboard_tests::node::Node;
use callboard_tests::port::FREE_NODE_PORTS;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use rustix::process::Signal;
use serde_json::json;

const LIMIT: Duration = Duration::from_secs(20);

/// The first steps of the README: register a service, find it over HTTP and DNS, and see a failing
/// check remove it.
#[test]
fn a_registered_service_is_found_until_its_check_fails() {
    let node = Node::dev();
    let backend = Backend::start("hello");
    let body = json!({"Name": "web", "Address": "127.0.0.1", "Port": backend.address.port(),
        "Check": {"HTTP": format!("http://{}/", backend.address), "Interval": "1s"}});
    node.http.put_json("/v1/agent/service/register", &body);
    let name = "web.service.consul";
    let port = backend.address.port();
    wait::until_true("the name to resolve", LIMIT, || {
        node.dns().services(name) == [(port, 1)]
    });
    let rows = node.http.get("/v1/health/service/web?passing").ok().json();
    assert_eq!(rows[0]["Service"]["Port"], json!(port));
    backend.set_status(503);
    wait::until_true("the name to be removed", LIMIT, || {
        node.dns().ask(name, RecordType::SRV).answers.is_empty()
    });
    let checks = node.http.get("/v1/health/checks/web").ok().json();
    assert!(
        checks[0]["Output"]
            .as_str()
            .is_some_and(|output| output.contains("503")),
        "{checks}"
    );
}

#[test]
fn a_signal_stops_the_node_gracefully() {
    for signal in [Signal::TERM, Signal::INT] {
        let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
        let mut node = Node::durable(folder.path());
        let _ = node.http.put("/v1/kv/a", "kept").ok();
        node.process.signal(signal);
        assert!(
            node.process.wait(LIMIT).success(),
            "{}",
            node.process.stderr()
        );
        let node = Node::durable(folder.path());
        assert_eq!(node.http.get("/v1/kv/a?raw").ok().text(), "kept");
    }
}

/// systemd ends a service with `Type=notify` that does not say it is ready.
#[test]
fn the_service_manager_is_told_of_start_reload_and_stop() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("binding a socket succeeds");
    socket
        .set_read_timeout(Some(LIMIT))
        .expect("setting a time limit succeeds");
    let told = || {
        let mut message = [0; 256];
        let length = socket.recv(&mut message).expect("the node sends a message");
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    // Readiness does not depend on other nodes: this one never responds.
    let silent = UdpSocket::bind("127.0.0.1:0").expect("binding a socket succeeds");
    let silent = silent
        .local_addr()
        .expect("a bound socket has an address")
        .to_string();
    let flags = ["-retry-join", &silent].map(str::to_owned);
    let mut node = Process::start(Node::command(None, &flags).env("NOTIFY_SOCKET", &path));
    assert_eq!(told().trim(), "READY=1");
    node.signal(Signal::HUP);
    let reloading = told();
    assert!(
        reloading.starts_with("RELOADING=1\nMONOTONIC_USEC="),
        "{reloading}"
    );
    assert_eq!(told().trim(), "READY=1");
    node.terminate();
    assert_eq!(told().trim(), "STOPPING=1");
    assert!(node.wait(LIMIT).success(), "{}", node.stderr());
}

/// A stop waits for requests, not for clients that wait for changes.
#[test]
fn blocked_reads_are_answered_when_the_node_stops() {
    let mut node = Node::dev();
    let index = node.http.put("/v1/kv/a", "1").ok().json();
    assert_eq!(index, json!(true));
    let index = node.http.get("/v1/kv/a").index();
    let http = node.http;
    let reader = std::thread::spawn(move || http.get(&format!("/v1/kv/a?index={index}&wait=5m")));
    node.until_waiters(1);
    node.process.terminate();
    assert_eq!(reader.join().expect("the reader ends").ok().index(), index);
    assert!(
        node.process.wait(LIMIT).success(),
        "{}",
        node.process.stderr()
    );
    assert!(
        !node
            .process
            .stderr()
            .contains("stopped before all open requests completed")
    );
}

/// The private memory of an idle node is a few megabytes. The limit leaves room for an unoptimized
/// build and for one thread per core.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn an_idle_node_uses_little_memory() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = Node::durable(folder.path());
    let _ = node.http.put("/v1/kv/a", "kept").ok();
    let own = callboard_tests::usage::resident(node.process.pid())
        .expect("the node is running")
        .own
        / 1024;
    let threads = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    assert!(own < (16 * 1024) + 256 * threads, "{own} kB");
}

#[test]
fn a_node_serves_metrics_and_the_console() {
    let node = Node::dev();
    let _ = node.http.get("/v1/catalog/nodes").ok();
    let metrics = node.http.get("/metrics").ok().text();
    assert!(
        metrics.lines().any(|line| line.starts_with("callboard_")),
        "{metrics}"
    );
    assert!(metrics.contains("# TYPE callboard_"), "{metrics}");
    let root = node.http.get("/");
    assert_eq!((root.status, root.header("Location")), (301, Some("/ui/")));
    assert!(
        node.http
            .get("/ui/")
            .ok()
            .text()
            .to_lowercase()
            .contains("<html"),
        "the console is HTML"
    );
}

#[test]
fn the_pid_file_exists_while_the_node_runs() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let path = folder.path().join("pid");
    let mut node = Node::dev_with(&["-pid-file", &path.to_string_lossy()]);
    let written = std::fs::read_to_string(&path).expect("the pid file exists");
    assert_eq!(written.trim(), node.process.pid().to_string());
    node.process.terminate();
    assert!(node.process.wait(LIMIT).success());
    assert!(!path.exists(), "the pid file is removed at exit");
}

#[test]
fn an_unknown_flag_is_refused_with_a_suggestion() {
    let mut command = Command::new(binaries::control());
    command.args(["agent", "-dev", "-http-prot", "0"]);
    let mut process = Process::start(&mut command);
    let status = process.wait(LIMIT);
    assert!(!status.success(), "{status}");
    assert!(
        process.stderr().contains("http-port"),
        "the message suggests a flag: {}",
        process.stderr()
    );
}

#[test]
fn a_port_in_use_is_reported() {
    let node = Node::dev();
    let mut command = Command::new(binaries::control());
    let port = node.http.address.port().to_string();
    command
        .args([
            "agent",
            "-dev",
            "-node",
            "n2",
            "-http-port",
            &port,
            "-dns-port",
            "0",
        ])
        .args(FREE_NODE_PORTS);
    let mut process = Process::start(&mut command);
    assert!(!process.wait(LIMIT).success());
    assert!(
        process.stderr().contains(&port),
        "the message contains the address: {}",
        process.stderr()
    );
}

#[test]
fn a_development_node_greets_with_its_console_unless_it_logs_json() {
    let log_of = |flags: &[&str]| {
        let mut node = Node::dev_with(flags);
        node.process.terminate();
        assert!(
            node.process
                .wait(callboard_tests::node::START_LIMIT)
                .success()
        );
        (node.http.address, node.process.stderr())
    };
    let (http, log) = log_of(&[]);
    assert!(
        log.contains(&format!("Console  http://{http}/ui/"))
            && log.contains(&format!("serving http={http} ")),
        "{log}"
    );
    assert!(!log.contains("Some(") && !log.contains("None"), "{log}");
    let (http, log) = log_of(&["-log-json"]);
    assert!(
        log.lines().all(|line| line.starts_with('{'))
            && log.contains(&format!(r#""http":"{http}""#)),
        "{log}"
    );
}
