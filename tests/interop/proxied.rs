//! Programs that know no registry, through the sidecar: PostgreSQL's and Redis' clients, whose
//! protocols it finds out, and a database that listens on a Unix socket.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, needs, wait};
use serde_json::{Value, json};

use crate::free_port;
use crate::patroni::User;

const LIMIT: Duration = Duration::from_secs(30);

/// Starts a sidecar with a port for a service, and returns the port.
pub(crate) fn sidecar(node: &Node, service: &str) -> (Process, String) {
    let mut command = Command::new(binaries::sidecar());
    command.args([
        "--control",
        &format!("http://{}", node.http.address),
        "--settle",
        "0s",
    ]);
    let process = Process::start(command.args(["--upstream", &format!("{service}=127.0.0.1:0")]));
    let said: Value = serde_json::from_str(&process.line(LIMIT)).expect("the first line is JSON");
    let address = said["upstreams"][service]
        .as_str()
        .expect("the port is printed")
        .to_owned();
    (
        process,
        address
            .rsplit(':')
            .next()
            .expect("an address has a port")
            .to_owned(),
    )
}

fn output(command: &mut Command) -> Result<String, String> {
    let output = command
        .output()
        .map_err(|error| format!("starting {command:?}: {error}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}

#[test]
#[ignore = "needs PostgreSQL: cargo verify long clients"]
fn long_psql_reaches_a_database_on_a_unix_socket() {
    let programs = needs::postgres();
    let home = tempfile::tempdir().expect("creating a temporary directory succeeds");
    std::fs::set_permissions(home.path(), PermissionsExt::from_mode(0o755))
        .expect("setting the mode succeeds");
    let folder = home.path().join("db");
    let user = User::of_postgres();
    std::fs::create_dir(&folder).expect("creating the directory succeeds");
    user.own(&folder);
    let mut create = user.command(&programs.join("initdb"));
    output(
        create
            .arg("-D")
            .arg(&folder)
            .args(["-A", "trust", "-U", "postgres", "--no-sync"]),
    )
    .expect("initdb succeeds");
    let mut server = user.command(&programs.join("postgres"));
    let _server = Process::start(
        server
            .arg("-D")
            .arg(&folder)
            .arg("-k")
            .arg(&folder)
            .args(["-c", "listen_addresses="]),
    );

    let node = Node::dev();
    let socket = folder.join(".s.PGSQL.5432");
    node.http.put_json(
        "/v1/agent/service/register",
        &json!({"Name": "db", "SocketPath": socket}),
    );
    let (_sidecar, port) = sidecar(&node, "db");
    let query = || {
        let mut psql = Command::new(programs.join("psql"));
        output(psql.args([
            "-h",
            "127.0.0.1",
            "-p",
            &port,
            "-U",
            "postgres",
            "-Atc",
            "SELECT 6 * 7",
        ]))
    };
    wait::until_true("the answer of the database", LIMIT, || {
        query().is_ok_and(|answer| answer == "42\n")
    });
}

#[test]
#[ignore = "needs redis-server and redis-benchmark: cargo verify"]
fn redis_benchmark_runs_through_the_sidecar() {
    let server = needs::program("redis-server");
    let benchmark = needs::program("redis-benchmark");
    let redis = free_port();
    let _server = Process::start(Command::new(server).args([
        "--port",
        &redis.to_string(),
        "--bind",
        "127.0.0.1",
        "--save",
        "",
    ]));
    let node = Node::dev();
    let service = json!({"Name": "cache", "Address": "127.0.0.1", "Port": redis});
    node.http.put_json("/v1/agent/service/register", &service);
    let (_sidecar, port) = sidecar(&node, "cache");
    let run = || {
        output(Command::new(&benchmark).args([
            "-p",
            &port,
            "-n",
            "2000",
            "-t",
            "ping,set,get",
            "--csv",
        ]))
    };
    // Redis may still be starting.
    let rows = wait::until("a result", LIMIT, || {
        run().ok().filter(|rows| rows.contains("\"GET\""))
    });
    assert!(
        rows.contains("\"PING_INLINE\"") && rows.contains("\"SET\""),
        "{rows}"
    );
}
