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
const LOG_SHOWN: usize = 2_000;

/// The running processes.
pub(crate) struct Stage {
    programs: Programs,
    folder: TempDir,
    open: Option<Open>,
    // In the order of their start; they are stopped in reverse order.
    running: Vec<Program>,
}

/// The addresses and handles that the callers need.
#[derive(Clone)]
pub(crate) struct Open {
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

impl Stage {
    pub(crate) fn new(programs: Programs) -> Result<Self, Error> {
        let folder = tempfile::Builder::new()
            .prefix("callboard-demo-")
            .tempdir()?;
        Ok(Self {
            programs,
            folder,
            open: None,
            running: Vec::new(),
        })
    }

    /// Starts everything. Returns when the service is reachable through the SDK and through the
    /// sidecar.
    pub(crate) async fn open(&mut self) -> Result<(), Error> {
        let mut command = Command::new(self.programs.control());
        command
            .args([
                "agent",
                "-server",
                "-bootstrap",
                "-node",
                "demo",
                "-bind",
                "127.0.0.1",
            ])
            .args([
                "-server-port",
                "0",
                "-serf-lan-port",
                "0",
                "-serf-wan-port",
                "-1",
            ])
            .args(["-http-port", "0", "-dns-port", "0", "-data-dir"])
            .arg(self.folder.path().join("data"));
        let said = self.start("control", command).await?;
        let control = text(&said["http"])?;

        let mut instances = Vec::new();
        for id in FIRST {
            instances.push((id, self.instance(id, &control).await?));
        }

        let configuration = self.folder.path().join("sidecar.json");
        std::fs::write(&configuration, load::sidecar_configuration().to_string())?;
        let mut command = Command::new(self.programs.sidecar());
        command
            .arg("--config")
            .arg(configuration)
            .env("CALLBOARD_CALLER", "by-sidecar");
        command.args([
            "--control",
            &format!("http://{control}"),
            "--upstream",
            &format!("{SERVICE}=127.0.0.1:0"),
        ]);
        command.args(["--admin", "127.0.0.1:0", "--settle", "0s", "--drain", "1s"]);
        let said = self.start("sidecar", command).await?;
        let admin = text(&said["admin"])?;
        let upstream = text(&said["upstreams"][SERVICE])?;

        let client = Client::builder()
            .server(&control)
            .caller("by-sdk")
            .time_calls(true)
            .build()?;
        let mut watch = client.watch(SERVICE)?;
        watch.ready(FIRST.len(), READY_LIMIT).await?;
        let ready = async {
            while !load::is_ready(&admin).await {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(READY_LIMIT, ready)
            .await
            .map_err(|_| "the sidecar did not become ready")?;
        self.open = Some(Open {
            control,
            upstream,
            admin,
            instances,
            client,
            watch,
        });
        Ok(())
    }

    /// Returns what the callers need.
    pub(crate) fn ways(&self) -> Result<Open, Error> {
        self.open
            .clone()
            .ok_or_else(|| "the demo has not started".into())
    }

    /// Starts an instance. Returns its `host:port` when it is registered.
    pub(crate) async fn instance(&mut self, id: &str, control: &str) -> Result<String, Error> {
        let mut command = Command::new(&self.programs.demo);
        command
            .args(["instance", id])
            .env("CALLBOARD_HTTP_ADDR", control);
        let port = self.start(id, command).await?["port"]
            .as_u64()
            .ok_or("an instance did not print its port")?;
        Ok(format!("127.0.0.1:{port}"))
    }

    /// Runs `callboard release` for the service.
    pub(crate) async fn release(&self, subcommand: &str, flags: &str) -> Result<(), Error> {
        let mut command = Command::new(self.programs.control());
        command
            .args([
                "release",
                subcommand,
                SERVICE,
                "-http-addr",
                &self.ways()?.control,
            ])
            .args(flags.split(' '));
        let output = command.env_clear().output().await?;
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into())
        }
    }

    async fn start(&mut self, name: &str, command: Command) -> Result<Value, Error> {
        let mut program = Program::start(name, command, self.folder.path())?;
        let said = program.said().await;
        // Added even if it printed nothing, so that it is stopped with the others.
        self.running.push(program);
        said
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
                let shown = String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_SHOWN)..])
                    .into_owned();
                screen::print_error(&format!("--- {}\n{}", program.name, shown.trim_end()));
            }
        }
    }

    /// Stops everything and removes the directory.
    pub(crate) async fn close(mut self) {
        if let Some(open) = self.open.take() {
            open.client.shutdown().await;
        }
        while let Some(program) = self.running.pop() {
            program.end().await;
        }
    }
}

fn text(value: &Value) -> Result<String, Error> {
    value
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| "a program did not print its address".into())
}
