//! The application beside a sidecar: where it is checked, which signals it gets, and what its
//! registration names.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Command;

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use rustix::process::Signal;

use crate::sidecar::{LIMIT, Sidecar};

/// Starts a sidecar whose application does not listen on the port of its service.
fn in_front_of(node: &Node, directory: &Path, application: &str, check: &str) -> Sidecar {
    let file = directory.join("sidecar.toml");
    let other = callboard_tests::port::free_port();
    let settings = format!(
        "service = {{ name = 'web', port = {other}, address = '127.0.0.1', check_interval = \
         '100ms', {check} }}\ninbound = {{ listen = '127.0.0.1:0', application = '{application}' \
         }}"
    );
    fs::write(&file, settings).expect("writing succeeds");
    Sidecar::start(node, &["--config", &file.to_string_lossy()])
}

fn until_check(node: &Node, field: &str, part: &str) {
    wait::until_true(&format!("{part} in {field} of the check"), LIMIT, || {
        node.http.get("/v1/health/checks/web").json()[0][field]
            .as_str()
            .is_some_and(|text| text.contains(part))
    });
}

#[test]
fn an_application_on_a_unix_socket_is_checked_there() {
    for check in ["check_http = '/health'", "check_tcp = true"] {
        let node = Node::dev();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("web.sock");
        let _sidecar = in_front_of(
            &node,
            directory.path(),
            &format!("unix:{}", path.display()),
            check,
        );
        until_check(&node, "Output", "web.sock: no such file");
        let listener = UnixListener::bind(path).unwrap();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                if BufReader::new(&stream)
                    .lines()
                    .map_while(Result::ok)
                    .any(|line| line.is_empty())
                {
                    // The check may have timed out.
                    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
                }
            }
        });
        until_check(&node, "Status", "passing");
    }
}

#[test]
fn an_application_on_another_port_is_checked_there() {
    let node = Node::dev();
    let directory = tempfile::tempdir().unwrap();
    let application = Backend::start("web");
    let checks = "check_http = '/', check_tcp = true";
    let _sidecar = in_front_of(
        &node,
        directory.path(),
        &application.address.to_string(),
        checks,
    );
    until_check(&node, "Status", "passing");
}

#[test]
fn a_check_with_a_url_asks_there_and_the_port_must_listen_too() {
    let node = Node::dev();
    let application = Backend::start("web");
    let manager = Backend::start("manager");
    let flags = format!(
        "--service web --port {} --check-interval 100ms --check-http http://{}/health",
        application.address.port(),
        manager.address
    );
    let _sidecar = Sidecar::start(&node, &flags.split(' ').collect::<Vec<_>>());
    until_check(&node, "Status", "passing");

    manager.set_status(503);
    until_check(&node, "Output", "503");
    manager.set_status(200);
    until_check(&node, "Status", "passing");

    drop(application);
    until_check(&node, "Status", "critical");
}

#[test]
fn an_application_passes_only_while_it_listens() {
    for more in [&[][..], &["--inbound", "auto"]] {
        let node = Node::dev();
        let port = callboard_tests::port::free_port();
        let flags = format!("--service web --port {port} --check-interval 100ms");
        let flags: Vec<&str> = flags.split(' ').chain(more.iter().copied()).collect();
        let _sidecar = Sidecar::start(&node, &flags);
        until_check(&node, "Output", "starting: tcp");

        for _start in 0..2 {
            let application = Backend::start_at(([127, 0, 0, 1], port).into(), "web");
            until_check(&node, "Status", "passing");
            drop(application);
            until_check(&node, "Status", "critical");
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
fn an_application_that_listens_only_on_its_registered_address_is_checked_there() {
    for address in ["--address=127.0.0.2", "--node=n --node-address=127.0.0.2"] {
        let node = Node::dev();
        let application = Backend::start_at(([127, 0, 0, 2], 0).into(), "web");
        let port = application.address.port();
        let flags = format!("--service web --port {port} --check-interval 100ms {address}");
        let _sidecar = Sidecar::start(&node, &flags.split(' ').collect::<Vec<_>>());
        until_check(&node, "Status", "passing");
        drop(application);
        until_check(&node, "Status", "critical");
    }
}

#[test]
fn a_port_of_udp_passes_with_the_check_turned_off() {
    let node = Node::dev();
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let port = socket.local_addr().unwrap().port().to_string();
    let flags = ["--service", "web", "--port", &port, "--check-tcp=false"];
    let _sidecar = Sidecar::start(&node, &flags);
    until_check(&node, "Status", "passing");
}

#[test]
fn the_registration_names_the_admin_port() {
    let node = Node::dev();
    let sidecar = Sidecar::start(
        &node,
        &["--service", "web", "--port", "1", "--address", "127.0.0.1"],
    );
    let admin = sidecar.address(&sidecar.said["admin"]).address;
    let row = wait::until("the instance", LIMIT, || {
        node.http
            .get("/v1/catalog/service/web")
            .json()
            .get(0)
            .cloned()
    });
    assert_eq!(
        row["ServiceMeta"]["callboard-admin-port"],
        admin.port().to_string()
    );
    assert_eq!(row["ServiceMeta"]["callboard-admin-host"], "127.0.0.1");
}

/// Runs a shell script as the application, with an access log. It ends with the sidecar.
fn run(node: &Node, directory: &Path, flags: &[&str], traps: &str) -> Process {
    let settings =
        "outbound = '127.0.0.1:0'\naccess_log = { requests = 'all', file = 'access.log' }";
    fs::write(directory.join("sidecar.toml"), settings).expect("writing succeeds");
    let mut command = Command::new(binaries::sidecar());
    command.current_dir(directory).args([
        "run",
        "--config",
        "sidecar.toml",
        "--settle",
        "100ms",
        "--control",
    ]);
    command
        .arg(format!("http://{}", node.http.address))
        .args(flags)
        .args(["--", "sh", "-c"]);
    let sidecar = Process::start(command.arg(format!(
        "{traps}; echo running; while kill -0 $PPID; do sleep 0.05; done"
    )));
    wait::until_true("the start", LIMIT, || {
        sidecar.stdout().contains("running") && sidecar.stderr().contains("sidecar started")
    });
    sidecar
}

#[test]
fn the_signals_of_the_sidecar_do_not_end_the_application() {
    let node = Node::dev();
    let directory = tempfile::tempdir().unwrap();
    let mut sidecar = run(&node, directory.path(), &[], "trap 'exit 3' TERM");
    let log = directory.path().join("access.log");
    fs::rename(&log, log.with_extension("1")).unwrap();
    sidecar.signal(Signal::HUP);
    let addresses: serde_json::Value = serde_json::from_str(&sidecar.line(LIMIT)).unwrap();
    let outbound = Http::new(addresses["outbound"].as_str().unwrap().parse().unwrap());
    wait::until_true("a line in a new log file", LIMIT, || {
        outbound.get("/").status == 404 && log.exists()
    });
    sidecar.signal(Signal::USR2);
    sidecar.terminate();
    assert_eq!(
        sidecar.wait(LIMIT).code(),
        Some(3),
        "SIGTERM is the first signal that the application gets"
    );
}

#[test]
fn signals_are_passed_on_by_request() {
    let node = Node::dev();
    let directory = tempfile::tempdir().unwrap();
    let traps = "for name in HUP USR1 USR2; do trap \"echo $name\" $name; done";
    let sidecar = run(
        &node,
        directory.path(),
        &["--forward-signal", "HUP,USR2"],
        traps,
    );
    for (signal, name) in [
        (Signal::HUP, "HUP"),
        (Signal::USR1, "USR1"),
        (Signal::USR2, "USR2"),
    ] {
        sidecar.signal(signal);
        wait::until_true(name, LIMIT, || sidecar.stdout().contains(name));
    }
}

/// A script starts its background jobs with SIGQUIT ignored.
#[test]
fn a_signal_that_the_parent_ignores_reaches_the_application() {
    let node = Node::dev();
    let application = "trap 'exit 3' QUIT; echo running; while kill -0 $PPID; do sleep 0.05; done";
    let mut sidecar = Process::start(
        Command::new("sh")
            .args(["-c", r#"trap '' QUIT; exec "$@""#, "sh"])
            .arg(binaries::sidecar())
            .args(["run", "--outbound", "127.0.0.1:0", "--settle", "100ms"])
            .args(["--control", &node.http.address.to_string()])
            .args(["--", "sh", "-c", application]),
    );
    wait::until_true("the start", LIMIT, || sidecar.stdout().contains("running"));

    sidecar.signal(Signal::QUIT);
    assert_eq!(sidecar.wait(LIMIT).code(), Some(3));
}
