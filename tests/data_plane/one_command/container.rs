//! What `run` needs in a container: the stop signal of its image, and its published port.

use std::process::Command;

use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use rustix::process::Signal;

use super::{LIMIT, Run, until_passing};

#[test]
fn the_published_port_is_registered() {
    let node = Node::dev();
    let _run = Run::start(
        node.http.address,
        "--service web --port 80 --address host.example --published-port 31000 --check-tcp=false",
    );

    let instance = &until_passing(&node.http, "web", 1)[0]["Service"];
    assert_eq!(instance["Port"], 31_000);
    assert_eq!(instance["Address"], "host.example");
}

#[test]
fn the_application_gets_its_stop_signal_after_the_drain() {
    let node = Node::dev();
    for (name, sent) in [
        ("QUIT", Signal::QUIT),
        ("WINCH", Signal::WINCH),
        ("INT", Signal::INT),
        ("QUIT", Signal::TERM),
    ] {
        // At its signal, the application prints what callers know of it.
        let application = format!(
            "trap '\"$0\" services get web; exit 7' {name}; echo started; while sleep 0.05; do :; done"
        );
        let mut run = Process::start(
            Command::new(binaries::sidecar())
                .args([
                    "run",
                    "--service",
                    "web",
                    "--port",
                    "80",
                    "--check-tcp=false",
                    "--settle",
                    "200ms",
                ])
                .args(["--stop-signal", name, "--", "sh", "-c", &application])
                .arg(binaries::control())
                .env("CALLBOARD_HTTP_ADDR", node.http.address.to_string()),
        );
        wait::until_true("the application", LIMIT, || {
            run.stdout().contains("started")
        });
        until_passing(&node.http, "web", 1);

        run.signal(sent);
        assert_eq!(run.wait(LIMIT).code(), Some(7), "{name}: {}", run.stderr());
        assert!(
            run.stdout().contains("draining"),
            "{name}: {}",
            run.stdout()
        );
    }
}
