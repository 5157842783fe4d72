//! A control node as a process: start, wait, kill, restart. Consul accepts the same settings, so
//! the program may also be Consul.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use callboard_tests::member::GOSSIP_KEY;
use callboard_tests::node::MANAGEMENT;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use tempfile::TempDir;

use crate::client::Connection;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_callboard");
/// The time limit of a start.
const START_MAX: Duration = Duration::from_secs(30);

/// The program of an earlier release, which some parts measure in the same run.
pub(crate) fn released() -> Option<PathBuf> {
    std::env::var_os("CALLBOARD_RELEASED").map(PathBuf::from)
}

/// Creates a directory on the disk of the build, not in memory, because writes must be durable.
pub(crate) fn folder() -> Result<TempDir> {
    Ok(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?)
}

/// A running node, killed when dropped.
pub(crate) struct Node {
    process: Process,
    pub(crate) http: SocketAddr,
    pub(crate) dns: SocketAddr,
    pub(crate) grpc: SocketAddr,
    program: PathBuf,
    config: PathBuf,
    dir: TempDir,
    is_guarded: bool,
}

impl Node {
    /// Starts a node with an empty data directory, which accepts as many connections as the load
    /// requires.
    pub(crate) async fn start() -> Result<Node> {
        Node::start_program(Path::new(PROGRAM)).await
    }

    /// The same, without versions of keys.
    pub(crate) async fn without_history() -> Result<Node> {
        let role = r#""node_name": "bench", "bootstrap": true, "history": {"enabled": false}"#;
        let mut node = Node::spawn(Path::new(PROGRAM), role, free_port())?;
        node.wait_until_serving().await?;
        Ok(node)
    }

    /// The same with access control, which denies by default.
    pub(crate) async fn guarded() -> Result<Node> {
        let tokens = serde_json::json!({"initial_management": MANAGEMENT});
        let acl = format!(r#"{{"enabled": true, "default_policy": "deny", "tokens": {tokens}}}"#);
        let role = format!(r#""node_name": "bench", "bootstrap": true, "acl": {acl}"#);
        let mut node = Node::spawn(Path::new(PROGRAM), &role, free_port())?;
        node.is_guarded = true;
        node.wait_until_serving().await?;
        Ok(node)
    }

    /// The same with another program.
    pub(crate) async fn start_program(program: &Path) -> Result<Node> {
        let role = r#""node_name": "bench", "bootstrap": true"#;
        let mut node = Node::spawn(program, role, free_port())?;
        node.wait_until_serving().await?;
        Ok(node)
    }

    /// Starts a cluster of such nodes. The leader comes first.
    pub(crate) async fn cluster(size: usize) -> Result<Vec<Node>> {
        Node::cluster_of(Path::new(PROGRAM), size).await
    }

    /// The same with another program.
    pub(crate) async fn cluster_of(program: &Path, size: usize) -> Result<Vec<Node>> {
        if size == 1 {
            return Ok(vec![Node::start_program(program).await?]);
        }
        Node::joined(program, size, None).await
    }

    /// Starts a cluster whose gossip key secures all connections between its nodes.
    pub(crate) async fn cluster_with_key(size: usize) -> Result<Vec<Node>> {
        Node::joined(Path::new(PROGRAM), size, Some(GOSSIP_KEY)).await
    }

    async fn joined(program: &Path, size: usize, key: Option<&str>) -> Result<Vec<Node>> {
        let ports = (0..size).map(|_| free_port()).collect::<Vec<u16>>();
        let mut nodes = Vec::new();
        for port in &ports {
            let others: Vec<_> = ports
                .iter()
                .filter(|other| *other != port)
                .map(|port| format!("127.0.0.1:{port}"))
                .collect();
            let role = format!(
                r#""node_name": "bench-{port}", "bootstrap_expect": {size}, "retry_join": {others:?}, "retry_interval": "1s""#
            );
            let role = match key {
                None => role,
                Some(key) => format!(r#"{role}, "encrypt": "{key}""#),
            };
            nodes.push(Node::spawn(program, &role, *port)?);
        }
        for at in 0..size {
            nodes[at].wait_until_serving().await?;
            if nodes[at].raft_statistic("state").await? == "Leader" {
                nodes.swap(0, at);
            }
        }
        Ok(nodes)
    }

    /// A value of `Stats.raft` in `/v1/agent/self`.
    pub(crate) async fn raft_statistic(&self, name: &str) -> Result<String> {
        let mut connection = Connection::open(self.http).await?;
        let own: serde_json::Value =
            serde_json::from_slice(connection.get("/v1/agent/self").await?.body)?;
        Ok(own["Stats"]["raft"][name]
            .as_str()
            .with_context(|| format!("no statistic {name}"))?
            .to_owned())
    }

    fn spawn(program: &Path, role: &str, gossip: u16) -> Result<Node> {
        let dir = folder()?;
        let config = dir.path().join("config.json");
        let http = free_port();
        let dns = free_port();
        let grpc = free_port();
        let server = free_port();
        let settings = format!(
            r#"{{"data_dir": {:?}, "server": true, {role},
                "ports": {{"http": {http}, "dns": {dns}, "grpc": {grpc}, "server": {server}, "serf_lan": {gossip}, "serf_wan": -1}},
                "limits": {{"http_max_conns_per_client": 100000}}, "bind_addr": "127.0.0.1", "log_level": "warn",
                "disable_update_check": true}}"#,
            dir.path().join("data")
        );
        std::fs::write(&config, settings)?;
        let process = run(program, &config);
        let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        Ok(Node {
            process,
            http: at(http),
            dns: at(dns),
            grpc: at(grpc),
            program: program.to_owned(),
            config,
            dir,
            is_guarded: false,
        })
    }

    /// Opens a connection whose requests have all permissions.
    pub(crate) async fn connect(&self) -> Result<Connection> {
        let connection = Connection::open(self.http).await?;
        Ok(if self.is_guarded {
            connection.with_token(MANAGEMENT)
        } else {
            connection
        })
    }

    /// Waits until the node responds to a default read, and returns the time this took.
    pub(crate) async fn wait_until_serving(&mut self) -> Result<Duration> {
        let begun = Instant::now();
        loop {
            // Without a leader, Consul holds a read and tries it again after a random pause.
            if let Ok(mut connection) = self.connect().await
                && let Ok(leader) = connection.get("/v1/status/leader").await
                && leader.body.trim_ascii() != b"\"\""
                && let Ok(reply) = connection.get("/v1/kv/?keys&separator=/").await
                && matches!(reply.status, 200 | 404)
            {
                return Ok(begun.elapsed());
            }
            ensure!(
                self.process.is_alive(),
                "the node exited at its start: {}",
                self.process.stderr()
            );
            ensure!(begun.elapsed() < START_MAX, "the node does not respond");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// Restarts the process on the same data directory, without waiting until it responds.
    pub(crate) fn start_again(&mut self) {
        self.process = run(&self.program, &self.config);
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Registers instances of a service with a passing check each, ten per node.
    pub(crate) async fn register(&self, service: &str, instances: usize) -> Result<()> {
        let mut connection = Connection::open(self.http).await?;
        for instance in 0..instances {
            connection.register(service, instance, "passing").await?;
        }
        Ok(())
    }
}

fn run(binary: &Path, config: &Path) -> Process {
    Process::start(
        Command::new(binary)
            .args(["agent", "-config-file"])
            .arg(config),
    )
}
