//! A service with one instance under `callboard-sidecar run`, with default settings, that restarts
//! or crashes under load.

use std::cell::Cell as Flag;
use std::net::TcpListener;
use std::process::Command;
use std::time::{Duration, Instant};

use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use rustix::process::{Pid, Signal, kill_process};

use super::front::{Caller, Front, LIMIT, Options};
use super::incidents::row_with_grpc;
use super::{Cell, instance, until};

/// Makes a test the application, and is the name in its responses.
const NAME_VARIABLE: &str = "CALLBOARD_TEST_INSTANCE";

/// Starts the only instance of the cell's service. `application` runs the test again.
fn run(cell: &Cell<'_>, application: &Command, name: &str) -> Process {
    Process::start(
        Command::new(binaries::sidecar())
            .args(["run", "--service", &cell.front.service(), "--port", "auto"])
            .args(["--control", &format!("http://{}", cell.node.address), "--"])
            .arg(application.get_program())
            .args(application.get_args())
            .env(NAME_VARIABLE, name),
    )
}

/// In the application's process, serves until a signal ends it.
fn serve_if_application() {
    let Ok(name) = std::env::var(NAME_VARIABLE) else {
        return;
    };
    let port = std::env::var("PORT").unwrap().parse().unwrap();

    println!("pid={}", std::process::id());
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(instance::serve_at(port, name.leak()));
}

async fn until_reached(caller: &Caller, name: &str) {
    until(name, async || {
        let response = caller.call("POST", "/").await;
        response.is_ok_and(|headers| headers["instance"] == name)
    })
    .await;
}

#[test]
fn no_call_fails_while_the_only_instance_restarts() {
    serve_if_application();
    let application = binaries::this_test();

    row_with_grpc("calls wait for a restart", async |cell, options| {
        let mut old = run(&cell, &application, "old");
        let caller = cell.caller(options).await?;
        until_reached(&caller, "old").await;

        let is_over = Flag::new(false);
        let load = async || {
            while !is_over.get() {
                caller.call("POST", "/").await.unwrap();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let restart = async {
            old.terminate();
            until("the old instance ends", async || !old.is_alive()).await;
            let new = run(&cell, &application, "new");
            until_reached(&caller, "new").await;
            is_over.set(true);
            new
        };
        tokio::join!(load(), load(), load(), load(), restart);
        Ok(())
    });
}

#[test]
fn no_call_waits_for_an_instance_that_has_crashed() {
    serve_if_application();
    let application = binaries::this_test();
    let node = super::http_node();
    let cell = Cell {
        front: Front::Http,
        node: &node.http,
    };

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut sidecar = run(&cell, &application, "old");
        let caller = cell.caller(Options::default()).await.unwrap();
        until_reached(&caller, "old").await;

        let printed = sidecar.stdout();
        let pid = printed.split_once("pid=").unwrap().1.lines().next();
        let pid = Pid::from_raw(pid.unwrap().parse().unwrap()).unwrap();
        kill_process(pid, Signal::KILL).unwrap();
        sidecar.wait(LIMIT);

        // A wait for a restart would take 10 s.
        let began = Instant::now();
        let error = caller.call("POST", "/").await.unwrap_err();
        assert!(began.elapsed() < Duration::from_secs(5), "{error}");
    });
}

#[test]
fn a_sidecar_does_not_wait_for_the_connections_of_an_application_that_has_ended() {
    let node = super::http_node();
    let queue = TcpListener::bind("127.0.0.1:0").unwrap();
    let cell = Cell {
        front: Front::SidecarTcp,
        node: &node.http,
    };
    cell.register("", "queue", queue.local_addr().unwrap().port());

    // The worker has spoken last, as in a blocking read of a queue, which never closes its side.
    let worker = "exec 3<>/dev/tcp/127.0.0.1/${SIDECARTCP_ADDR##*:}; echo next >&3; read job <&3";
    let mut sidecar = Process::start(
        Command::new(binaries::sidecar())
            .args(["run", "--upstream", "sidecartcp,protocol=tcp"])
            .args(["--control", &format!("http://{}", node.http.address)])
            .args(["--", "bash", "-c", worker]),
    );
    queue.set_nonblocking(true).unwrap();
    let _open = wait::until("the worker to connect", LIMIT, || queue.accept().ok());

    // The drain would take 30 s.
    sidecar.terminate();
    sidecar.wait(Duration::from_secs(20));
}
