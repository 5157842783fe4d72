//! A Redis primary with two replicas behind TCP upstreams. A replica refuses writes, so a misrouted
//! one fails.

use std::io;
use std::net::SocketAddr;
use std::process::Command;

use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{needs, wait};
use serde_json::json;
use tempfile::TempDir;

use super::stage::{LIMIT, Lines, Sidecar, register, resolver};

pub(crate) struct Redis {
    pub(crate) address: SocketAddr,
    _process: Process,
    _data: TempDir,
}

impl Redis {
    pub(crate) fn start() -> io::Result<Self> {
        let data = tempfile::tempdir()?;
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut command = Command::new(needs::program("redis-server"));
        command.args([
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--repl-diskless-sync-delay",
            "0",
        ]);
        let process = Process::start(
            command
                .args(["--port", &address.port().to_string(), "--dir"])
                .arg(data.path()),
        );
        wait::until_true("Redis to start", LIMIT, || {
            ask(address, "PING").is_ok_and(|reply| reply == "+PONG")
        });
        Ok(Self {
            address,
            _process: process,
            _data: data,
        })
    }
}

pub(crate) fn ask(address: SocketAddr, command: &str) -> io::Result<String> {
    Lines::open(address)?.ask(command)
}

/// Makes one server the primary of the others, and moves the tag to it.
fn promote(node: &Node, servers: &[Redis], primary: usize) -> io::Result<()> {
    assert_eq!(ask(servers[primary].address, "REPLICAOF NO ONE")?, "+OK");
    let port = servers[primary].address.port();
    for (place, replica) in servers
        .iter()
        .enumerate()
        .filter(|(place, _)| *place != primary)
    {
        assert_eq!(
            ask(replica.address, &format!("REPLICAOF 127.0.0.1 {port}"))?,
            "+OK"
        );
        assert!(
            ask(replica.address, "RPUSH writes x")?.starts_with('-'),
            "a replica refuses writes"
        );
        register(
            node,
            "redis",
            &format!("redis-{place}"),
            replica.address.port(),
            &["replica"],
        );
    }
    register(
        node,
        "redis",
        &format!("redis-{primary}"),
        port,
        &["primary"],
    );
    Ok(())
}

#[test]
#[ignore = "needs redis-server: cargo verify"]
fn every_write_reaches_the_primary_also_after_the_tag_moves() -> io::Result<()> {
    let node = Node::dev();
    let servers = [Redis::start()?, Redis::start()?, Redis::start()?];
    resolver(
        &node,
        "redis",
        json!({"Subsets": {"primary": {"Filter": "\"primary\" in Service.Tags"}}}),
    );
    resolver(
        &node,
        "writer",
        json!({"Redirect": {"Service": "redis", "ServiceSubset": "primary"}}),
    );
    let settings = r#"
        timeouts.removed_grace = "0s"
        upstreams = ["redis=0,protocol=tcp,tag=primary", "writer=0,protocol=tcp"]"#;
    let sidecar = Sidecar::start(&node, settings);
    let mut writes = 0;
    let mut pooled = Vec::<Lines>::new();
    for primary in [0, 1] {
        promote(&node, &servers, primary)?;
        wait::until_true("the sidecar to know the primary", LIMIT, || {
            let shown = sidecar.admin().get("/upstreams").json();
            (0..2)
                .all(|upstream| shown[upstream]["instances"][0]["id"] == format!("redis-{primary}"))
        });
        assert!(
            pooled.drain(..).all(|mut connection| connection.ends()),
            "connections to the old primary end"
        );
        for upstream in ["primary.redis", "writer"].repeat(50) {
            let mut connection = Lines::open(sidecar.port(upstream))?;
            writes += 1;
            assert_eq!(
                connection.ask("RPUSH writes x")?,
                format!(":{writes}"),
                "{upstream}"
            );
            pooled.push(connection);
        }
        let has_all = |server: &Redis| {
            ask(server.address, "LLEN writes").is_ok_and(|reply| reply == format!(":{writes}"))
        };
        wait::until_true("every server to have all writes", LIMIT, || {
            servers.iter().all(has_all)
        });
    }
    Ok(())
}
