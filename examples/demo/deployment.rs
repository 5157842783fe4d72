//! The processes of the demo: a control node, a sidecar and instances.
//!
//! This file defines their arguments. All files are in one temporary directory, which is removed at
//! the end.

use std::time::{Duration, Instant};

use callboard::Client;
use callboard::watch::Watch;
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

use crate::programs::{Program, Programs, log_of};
use crate::{Error, load, screen};

/// The name of the called service.
pub(crate) const SERVICE: &str = "hello";
/// The instance that is killed.
pub(crate) const KILLED: &str = "hello-a";
/// The instance that returns 500 for a while.
pub(crate) const FAILING: &str = "hello-b";
/// The instance that hangs for a while.
pub(crate) const HANGING: &str = "hello-c";
/// The instance with which those two are compared.
pub(crate) const HEALTHY: &str = "hello-d";
/// The instances at the start.
pub(crate) const FIRST: [&str; 5] = [KILLED, FAILING, HANGING, HEALTHY, "hello-e"];
/// The instance that joins later.
pub(crate) const NEW: &str = "hello-f";
/// The only instance of version 2, which returns 500.
pub(crate) const RELEASED: &str = "hello-g";

/// How long the sidecar and the SDK may take to find the instances.
const READY_LIMIT: Duration = Duration::from_secs(30);
/// How many bytes of each log are printed after a failure.
const LOG_BYTES_SHOWN: usize = 2_000;

/// The running processes.
pub(crate) struct Deployment {
    programs: Programs,
    folder: TempDir,
    /// The SDK client of this process, once everything has started.
    client: Option<Client>,
    // In the order of their start; they are stopped in reverse order.
    running: Vec<Program>,
}

/// The addresses and handles that the callers need.
#[derive(Clone)]
pub(crate) struct Handles {
    /// The `host:port` of the control node.
    pub(crate) control: String,
    /// The `host:port` at which the sidecar forwards to the service.
    pub(crate) upstream: String,
    /// The `host:port` of the sidecar's admin port.
    pub(crate) admin: String,
    /// The first instances, each with its `host:port`.
    pub(crate) instances: Vec<(&'static str, String)>,
    /// The SDK client of this process.
    pub(crate) client: Client,
    /// The SDK's watch of the service.
    pub(crate) watch: Watch,
}

impl Deployment {
    pub(crate) fn new(programs: Programs) -> Result<Self, Error> {
        let folder = tempfile::Builder::new()
            .prefix("callboard-demo-")
            .tempdir()?;
        Ok(Self {
            programs,
            folder,
            client: None,
            running: Vec::new(),
        })
    }

    /// Starts the processes of the demo: a control node, the first instances of the demo service,
    /// and a sidecar proxy. Also creates the SDK client of this process.
    ///
    /// The demo calls the service both through the SDK and through the sidecar, so this returns
    /// only when both are ready.
    pub(crate) async fn start(&mut self) -> Result<Handles, Error> {
        // Every program chooses a free port, so each must run before those that need its address.
        let control = self.start_control_node().await?;
        let mut instances = Vec::new();
        for id in FIRST {
            instances.push((id, self.start_instance(id, &control).await?));
        }

        let addresses = self.start_sidecar(&control).await?;
        let admin = address(&addresses["admin"])?;
        let upstream = address(&addresses["upstreams"][SERVICE])?;

        // The control node's web console shows this client's traffic under the name `by-sdk`.
        let client = Client::builder()
            .server(&control)
            .caller("by-sdk")
            .build()?;
        let mut watch = client.watch(SERVICE)?;

        // The demo is meant to show that no call fails. So no call may start before the SDK and the
        // sidecar have discovered the instances.
        watch.ready(FIRST.len(), READY_LIMIT).await?;
        tokio::time::timeout(READY_LIMIT, until_ready(&admin))
            .await
            .map_err(|_elapsed| "the sidecar did not become ready")?;

        // Kept so that `stop` can shut the client down.
        self.client = Some(client.clone());
        Ok(Handles {
            control,
            upstream,
            admin,
            instances,
            client,
            watch,
        })
    }

    /// Starts a single server, and returns the `host:port` of its HTTP API.
    async fn start_control_node(&mut self) -> Result<String, Error> {
        let mut command = Command::new(self.programs.control());
        command
            .args(["agent", "-server", "-bootstrap"])
            .args(["-node", "demo", "-bind", "127.0.0.1"])
            .args(["-server-port", "0", "-serf-lan-port", "0"])
            .args(["-serf-wan-port", "-1"])
            .args(["-http-port", "0", "-dns-port", "0"])
            .arg("-data-dir")
            .arg(self.folder.path().join("data"));

        let addresses = self.start_program("control", command).await?;
        address(&addresses["http"])
    }

    /// Starts the sidecar, and returns the addresses that it prints.
    async fn start_sidecar(&mut self, control: &str) -> Result<Value, Error> {
        let configuration = self.folder.path().join("sidecar.json");
        std::fs::write(&configuration, load::sidecar_configuration().to_string())?;

        let mut command = Command::new(self.programs.sidecar());
        command
            .arg("--config")
            .arg(configuration)
            .args(["--control", &format!("http://{control}")])
            .args(["--upstream", &format!("{SERVICE}=127.0.0.1:0")])
            .args(["--admin", "127.0.0.1:0", "--settle", "0s", "--drain", "1s"])
            .env("CALLBOARD_CALLER", "by-sidecar");
        self.start_program("sidecar", command).await
    }

    /// Starts an instance. Returns its `host:port` when it is registered.
    pub(crate) async fn start_instance(
        &mut self,
        id: &str,
        control: &str,
    ) -> Result<String, Error> {
        let mut command = Command::new(&self.programs.demo);
        command
            .args(["instance", id])
            .env("CALLBOARD_HTTP_ADDR", control);

        let printed = self.start_program(id, command).await?;
        let port = printed["port"]
            .as_u64()
            .ok_or("an instance did not print its port")?;
        Ok(format!("127.0.0.1:{port}"))
    }

    /// Runs `callboard release` for the service.
    pub(crate) async fn release(
        &self,
        control: &str,
        subcommand: &str,
        flags: &str,
    ) -> Result<(), Error> {
        let mut command = Command::new(self.programs.control());
        command
            .args(["release", subcommand, SERVICE, "-http-addr", control])
            .args(flags.split(' '))
            // The user's variables, such as a token, are meant for another cluster.
            .env_clear();

        let output = command.output().await?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into());
        }
        Ok(())
    }

    /// Starts a program, and returns the line of JSON that it prints when it is ready.
    async fn start_program(&mut self, name: &str, command: Command) -> Result<Value, Error> {
        let mut program = Program::start(name, command, self.folder.path())?;
        let printed = program.startup_line().await;
        // Added even if it printed nothing, so that it is stopped with the others.
        self.running.push(program);
        printed
    }

    /// Kills a program with SIGKILL and returns the time.
    pub(crate) async fn kill(&mut self, name: &str) -> Result<Instant, Error> {
        let program = self.running.iter_mut().find(|program| program.name == name);
        program.ok_or("unknown program")?.kill().await
    }

    /// Returns whether a program is running; none if it was not started.
    pub(crate) fn is_alive(&mut self, name: &str) -> Option<bool> {
        self.running
            .iter_mut()
            .find(|program| program.name == name)
            .map(Program::is_alive)
    }

    /// Prints the end of every log, after a failure.
    pub(crate) fn show_logs(&self) {
        for program in &self.running {
            let Ok(log) = std::fs::read(log_of(self.folder.path(), &program.name)) else {
                continue;
            };
            if !log.is_empty() {
                let start = log.len().saturating_sub(LOG_BYTES_SHOWN);
                let tail = String::from_utf8_lossy(&log[start..]);
                screen::print_error(&format!("--- {}\n{}", program.name, tail.trim_end()));
            }
        }
    }

    /// Stops everything and removes the directory.
    pub(crate) async fn stop(mut self) {
        if let Some(client) = self.client.take() {
            client.shutdown().await;
        }
        while let Some(program) = self.running.pop() {
            program.end().await;
        }
    }
}

async fn until_ready(admin: &str) {
    while !load::is_ready(admin).await {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn address(value: &Value) -> Result<String, Error> {
    value
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| "a program did not print its address".into())
}
