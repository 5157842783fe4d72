//! The processes of a round: a control node with a data directory, a sidecar and instances. Faults
//! act on them through this file.
//!
//! All files are in one temporary directory, which is removed at the end.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use callboard::Client;
use callboard_tests::network::Network;
use callboard_tests::node::Node;
use callboard_tests::port::FREE_NODE_PORTS;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::chaos::{Error, instance};

/// The name of the called service.
pub(crate) const SERVICE: &str = "well";
/// The number of instances.
pub(crate) const INSTANCES: usize = 5;
/// The TTL of an instance.
pub(crate) const TTL: Duration = Duration::from_secs(6);
/// The longest time between two heartbeats: a third of the TTL plus a tenth of that.
pub(crate) const BEAT_MAX: Duration = Duration::from_millis(2200);
/// The time limit of one attempt: a stopped server differs from a slow one only by time.
pub(crate) const TRY_MAX: Duration = Duration::from_secs(2);
/// How long a draining instance continues to serve while callers are notified.
pub(crate) const SETTLE: Duration = Duration::from_millis(500);

/// The time limit of each step; then the round fails.
const LIMIT: Duration = Duration::from_secs(60);
/// The port of the control node in its network namespace.
const PORT: &str = "8500";

/// The running processes.
pub(crate) struct Stage {
    folder: TempDir,
    network: Network,
    node: Option<Node>,
    control: String,
    sidecar: Process,
    /// The `host:port` at which the sidecar forwards to the service.
    pub(crate) upstream: String,
    instances: Vec<Instance>,
    /// The SDK client of the load.
    pub(crate) client: Client,
}

struct Instance {
    id: String,
    port: u16,
    process: Process,
}

impl Stage {
    /// Starts everything. Returns when every instance is passing and reachable both directly and
    /// through the sidecar.
    pub(crate) async fn open(network: Network) -> Result<Self, Error> {
        let folder = tempfile::Builder::new()
            .prefix("callboard-chaos-")
            .tempdir()?;
        let node = start_node(&network, &folder.path().join("data"))?;
        let control = node.http.address.to_string();
        let instances = (1..=INSTANCES)
            .map(|n| start_instance(&format!("well-{n}"), &control))
            .collect();
        let mut command = Command::new(binaries::sidecar());
        command.args([
            "--control",
            &format!("http://{control}"),
            "--upstream",
            &format!("{SERVICE}=127.0.0.1:0"),
        ]);
        command.args([
            "--admin",
            "127.0.0.1:0",
            "--try-timeout",
            &format!("{}ms", TRY_MAX.as_millis()),
        ]);
        let sidecar = Process::start(&mut command);
        let said: Value = serde_json::from_str(&sidecar.line(LIMIT))?;
        let upstream = said["upstreams"][SERVICE]
            .as_str()
            .ok_or("the sidecar prints its port")?
            .to_owned();
        let client = Client::builder()
            .server(&control)
            .cache_dir(folder.path().join("cache"))
            .build()?;
        client.watch(SERVICE)?.ready(INSTANCES, LIMIT).await?;
        let stage = Self {
            folder,
            network,
            node: Some(node),
            control,
            sidecar,
            upstream,
            instances,
            client,
        };
        stage.wait_registered();
        // The earlier copy for the fault with a decreasing index.
        stage.save_early_copy()?;
        Ok(stage)
    }

    /// Waits until the control node lists every instance as passing, and returns the time this
    /// took.
    pub(crate) fn wait_registered(&self) -> Duration {
        let begun = Instant::now();
        wait::until_true("all instances to be registered", LIMIT, || {
            let Some(node) = &self.node else { return false };
            let Ok(reply) =
                node.http
                    .request("GET", &format!("/v1/health/service/{SERVICE}?passing"), b"")
            else {
                return false;
            };
            let rows: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
            let port = |row: &Value| row["Service"]["Port"].as_u64();
            let ports: Vec<u64> = rows
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(port)
                .collect();
            ports.len() == self.instances.len()
                && self
                    .instances
                    .iter()
                    .all(|i| ports.contains(&i.port.into()))
        });
        begun.elapsed()
    }

    /// Kills an instance with SIGKILL.
    pub(crate) fn kill_instance(&mut self, which: usize) {
        self.instances[which].process.kill();
    }

    /// Restarts an instance with the same id on another port.
    pub(crate) fn start_instance(&mut self, which: usize) {
        self.instances[which] = start_instance(&self.instances[which].id, &self.control);
    }

    /// Drains an instance and restarts it.
    pub(crate) fn restart_instance(&mut self, which: usize) -> Result<(), Error> {
        let instance = &mut self.instances[which];
        instance.process.terminate();
        let status = instance.process.wait(LIMIT);
        if !status.success() {
            return Err(format!("{} exited with {status}", instance.id).into());
        }
        self.start_instance(which);
        Ok(())
    }

    /// Sends a signal to an instance.
    pub(crate) fn signal_instance(&self, which: usize, signal: Signal) {
        self.instances[which].process.signal(signal);
    }

    /// Sets the response delay of an instance in milliseconds.
    pub(crate) fn slow_instance(&self, which: usize, millis: u64) -> Result<(), Error> {
        let address = format!("127.0.0.1:{}", self.instances[which].port).parse()?;
        let reply = callboard_tests::http::Http::new(address).request(
            "PUT",
            &format!("/slow/{millis}"),
            b"",
        )?;
        (reply.status == 200)
            .then_some(())
            .ok_or_else(|| format!("/slow returned {}", reply.status).into())
    }

    /// Kills the control node with SIGKILL.
    pub(crate) fn kill_control(&mut self) {
        if let Some(node) = &mut self.node {
            node.process.kill();
        }
        self.node = None;
    }

    /// Restarts the control node at the same address.
    pub(crate) fn start_control(&mut self) -> Result<(), Error> {
        self.node = Some(start_node(&self.network, &self.data())?);
        Ok(())
    }

    /// Deletes the data of the control node, which must not run.
    pub(crate) fn lose_data(&self) -> Result<(), Error> {
        Ok(std::fs::remove_dir_all(self.data())?)
    }

    /// Replaces the data of the control node by the earlier copy, so that its index decreases. The
    /// node must not run.
    pub(crate) fn restore_early_data(&self) -> Result<(), Error> {
        self.lose_data()?;
        copy(&self.early(), &self.data())
    }

    /// Cuts or restores the network to the control node.
    pub(crate) fn set_network(&self, there: bool) -> Result<(), Error> {
        let done = if there {
            self.network.restore()
        } else {
            self.network.cut()
        };
        Ok(done?)
    }

    /// Prints the end of every log.
    pub(crate) fn show_logs(&self) {
        let instances = self
            .instances
            .iter()
            .map(|instance| (instance.id.as_str(), &instance.process));
        let node = self.node.iter().map(|node| ("control", &node.process));
        for (name, process) in instances.chain(node).chain([("sidecar", &self.sidecar)]) {
            let log = process.stderr();
            let from = log.char_indices().rev().nth(3000).map_or(0, |(at, _)| at);
            println!("--- {name}\n{}", log[from..].trim_end());
        }
    }

    /// Stops all processes.
    pub(crate) async fn close(self) {
        self.client.shutdown().await;
        for mut instance in self.instances {
            instance.process.kill();
        }
    }

    fn save_early_copy(&self) -> Result<(), Error> {
        copy(&self.data(), &self.early())
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn early(&self) -> PathBuf {
        self.folder.path().join("early")
    }
}

fn start_node(network: &Network, data: &Path) -> Result<Node, Error> {
    let mut command = network.inside(&binaries::control());
    let client = network.far.as_str();
    command.args([
        "agent",
        "-server",
        "-bootstrap",
        "-node",
        "n1",
        "-bind",
        "127.0.0.1",
        "-client",
        client,
    ]);
    command.args(FREE_NODE_PORTS);
    command
        .args(["-dns-port", "-1", "-http-port", PORT, "-data-dir"])
        .arg(data);
    Ok(Node::from_command(&mut command, Some(data)))
}

fn start_instance(id: &str, control: &str) -> Instance {
    let mut command = binaries::this_test();
    command
        .env(instance::ID_VARIABLE, id)
        .env("CALLBOARD_HTTP_ADDR", control);
    let process = Process::start(&mut command);
    let port = std::iter::repeat_with(|| process.line(LIMIT))
        .find_map(|line| line.parse().ok())
        .expect("a port");
    Instance {
        id: id.to_owned(),
        port,
        process,
    }
}

/// Copies a directory. A copy taken from a running node is valid, because the store recovers from
/// it as from a power failure.
fn copy(from: &Path, to: &Path) -> Result<(), Error> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
