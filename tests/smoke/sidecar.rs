//! "From any language": sidecars start and register programs, and another balances calls to them.

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

use callboard_tests::backend::Backend;
use callboard_tests::binaries;
use callboard_tests::http::Http;
use callboard_tests::member::{LONG, text};
use callboard_tests::process::Process;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::responses::wait_for_even_spread;

/// With this variable the test is the application, and responds with the value.
const APPLICATION_VARIABLE: &str = "CALLBOARD_TEST_APPLICATION";

/// An application ends by itself, because a failed test kills only its sidecar.
const APPLICATION_LIFE: Duration = Duration::from_secs(300);

/// The sidecar of a program that calls one service.
pub(crate) struct Caller {
    upstream: Http,
    _sidecar: Process,
}

impl Caller {
    pub(crate) fn start(cluster: &Cluster, service: &str) -> Caller {
        let sidecar = Process::start(
            Command::new(binaries::sidecar())
                .args(["--control", &cluster.urls().join(",")])
                .args(["--service", "shop"])
                .args(["--upstream", &format!("{service},policy=round-robin")]),
        );

        let addresses: Value = serde_json::from_str(&sidecar.line(LONG)).unwrap();
        let upstream = text(&addresses["upstreams"][service]).parse().unwrap();
        Caller {
            upstream: Http::new(upstream),
            _sidecar: sidecar,
        }
    }

    /// Makes one call, and returns the body of its response.
    pub(crate) fn call(&self) -> String {
        self.upstream.get("/hello").ok().text()
    }
}

/// Starts a sidecar that runs the calling test as an instance of `web`.
fn run_instance(cluster: &Cluster, name: &str) -> Process {
    let application = binaries::this_test();
    Process::start(
        Command::new(binaries::sidecar())
            .arg("run")
            .args(["--control", &cluster.urls().join(",")])
            .args(["--service", "web", "--port", "auto", "--"])
            .arg(application.get_program())
            .args(application.get_args())
            .env(APPLICATION_VARIABLE, name),
    )
}

/// Serves at the port that the sidecar has chosen.
fn be_the_application(name: &str) {
    let port: u16 = std::env::var("PORT").unwrap().parse().unwrap();
    let _server = Backend::start_at((Ipv4Addr::LOCALHOST, port).into(), name);
    std::thread::sleep(APPLICATION_LIFE);
}

fn stop(mut instance: Process) {
    instance.terminate();
    instance.wait(LONG);
}

#[test]
fn calls_follow_the_instances_as_they_come_and_go() {
    if let Ok(name) = std::env::var(APPLICATION_VARIABLE) {
        return be_the_application(&name);
    }

    let cluster = Cluster::start();
    let first = run_instance(&cluster, "first");
    cluster.wait_for_instances("web", 1);

    let shop = Caller::start(&cluster, "web");
    wait_for_even_spread(&["first"], || shop.call());

    let second = run_instance(&cluster, "second");
    wait_for_even_spread(&["first", "second"], || shop.call());

    stop(first);
    cluster.wait_for_instances("web", 1);
    wait_for_even_spread(&["second"], || shop.call());

    stop(second);
    cluster.wait_for_instances("web", 0);
}
