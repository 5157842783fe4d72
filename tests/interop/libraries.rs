//! The programs of `examples/libraries` with real servers. The old primary keeps running when its
//! tag moves.
#![allow(clippy::unwrap_used, reason = "a test may end here")]

use std::process::Command;
use std::time::Duration;

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, needs, wait};
use rustix::process::Signal;
use serde_json::json;

use crate::free_port;
use crate::patroni::User;

const LIMIT: Duration = Duration::from_secs(60);

fn example(name: &str, node: &Node) -> Process {
    let mut command = Command::new(
        binaries::workspace()
            .join("target/libraries/debug")
            .join(name),
    );
    Process::start(
        command
            .env("CALLBOARD_HTTP_ADDR", node.http.address.to_string())
            .env("PGUSER", "postgres"),
    )
}

fn promote(node: &Node, service: &str, ports: [u16; 2], primary: u16) {
    for port in ports {
        let tag = if port == primary {
            "primary"
        } else {
            "replica"
        };
        let instance = json!({
            "ID": format!("{service}-{port}"),
            "Name": service,
            "Address": "127.0.0.1",
            "Port": port,
            "Tags": [tag],
        });
        node.http.put_json("/v1/agent/service/register", &instance);
    }
}

fn stop(process: &mut Process, signal: Signal) {
    process.signal(signal);
    assert!(process.wait(LIMIT).success(), "{}", process.stderr());
}

#[test]
#[ignore = "needs PostgreSQL and the examples: cargo verify long libraries"]
fn long_a_pool_of_sqlx_follows_the_primary() {
    let user = User::of_postgres();
    let ports = [free_port(), free_port()];
    let servers = ports.map(|port| {
        let data = tempfile::tempdir().unwrap();
        user.own(data.path());
        succeed(
            user.command(&needs::postgres().join("initdb"))
                .args(["--no-sync", "-U", "postgres"])
                .arg(data.path()),
        );
        let mut postgres = user.command(&needs::postgres().join("postgres"));
        postgres
            .args(["-h", "127.0.0.1", "-k", "", "-p", &port.to_string(), "-D"])
            .arg(data.path());
        (Process::start(&mut postgres), data)
    });
    let node = Node::dev();
    let mut program = example("sqlx_pool", &node);
    for port in ports.repeat(2) {
        promote(&node, "postgres", ports, port);
        wait::until_true("a query at the primary", LIMIT, || {
            program.line(LIMIT) == format!("primary: {port}")
        });
    }
    stop(&mut program, Signal::TERM);
    for (mut server, _data) in servers {
        stop(&mut server, Signal::INT);
    }
}

#[test]
#[ignore = "needs Redis and the examples: cargo verify long libraries"]
fn long_a_pool_of_redis_rs_follows_the_primary() {
    let ports = [free_port(), free_port()];
    let _servers = ports.map(|port| {
        let arguments = [
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--port",
            &port.to_string(),
        ];
        Process::start(Command::new(needs::program("redis-server")).args(arguments))
    });
    let node = Node::dev();
    let program = example("redis_pool", &node);
    for port in ports {
        promote(&node, "redis", ports, port);
        // The servers do not replicate, so each counts from the beginning.
        wait::until_true("a write at the primary", LIMIT, || {
            program.line(LIMIT) == "visits: 1"
        });
        assert_eq!(program.line(LIMIT), "visits: 2");
    }
}

#[test]
#[ignore = "needs the examples: cargo verify long libraries"]
fn long_the_workers_of_actix_web_follow_the_primary() {
    let names = ["first", "second"];
    let backends = names.map(Backend::start);
    let ports = backends.each_ref().map(|backend| backend.address.port());
    let node = Node::dev();
    let mut program = example("actix_server", &node);
    let shop = Http::new(program.line(LIMIT).parse().unwrap());
    for (port, name) in ports.into_iter().zip(names) {
        promote(&node, "stock", ports, port);
        wait::until_true("every worker to call the primary", LIMIT, || {
            (0..8).all(|_| shop.get("/").text().starts_with(name))
        });
    }
    stop(&mut program, Signal::TERM);
    assert_eq!(node.http.get("/v1/health/service/shop").json(), json!([]));
}

#[test]
#[ignore = "needs the examples: cargo verify long libraries"]
fn long_the_current_exporter_for_prometheus_has_the_metrics_of_the_sdk() {
    let node = Node::dev();
    let program = example("prometheus", &node);
    let users = Http::new(program.line(LIMIT).parse().unwrap());

    for line in [
        r#"callboard_server_requests_total{service="users",route="GET /users/{name}",class="2xx"} 1"#,
        r#"callboard_client_picks_total{service="users"} 1"#,
    ] {
        wait::until_true(line, LIMIT, || users.get("/metrics").text().contains(line));
    }
}
