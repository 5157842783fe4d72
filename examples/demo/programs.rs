//! The programs of the demo: building, starting and stopping them.
//!
//! They are built with the cargo, profile and target directory of the demo itself. `deployment`
//! defines their arguments.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::Error;

/// How long a program may take to start; the machine may be busy.
const START_LIMIT: Duration = Duration::from_secs(30);
/// How long a program may take to exit after SIGTERM.
const END_LIMIT: Duration = Duration::from_secs(5);

/// The paths of the binaries.
pub(crate) struct Programs {
    folder: PathBuf,
    /// This binary. Its path is read before the build, which replaces the file if a source has
    /// changed.
    pub(crate) demo: PathBuf,
}

impl Programs {
    pub(crate) fn control(&self) -> PathBuf {
        self.folder.join("callboard")
    }

    pub(crate) fn sidecar(&self) -> PathBuf {
        self.folder.join("callboard-sidecar")
    }
}

/// Builds the control node and the sidecar into the directory above that of this binary. Without
/// cargo, they must already be there.
pub(crate) fn build() -> Result<Programs, Error> {
    // This binary is `target/PROFILE/examples/demo`, and the programs are in `target/PROFILE`.
    let demo = std::env::current_exe()?;
    let folder = demo
        .ancestors()
        .nth(2)
        .ok_or("the directory of this binary is unknown")?
        .to_path_buf();
    let programs = Programs { folder, demo };

    if let Some(cargo) = std::env::var_os("CARGO") {
        build_with(Path::new(&cargo), &programs.folder)?;
    }

    for path in [programs.control(), programs.sidecar()] {
        if !path.is_file() {
            let path = path.display();
            let text =
                format!("{path} is missing; start the demo with `cargo demo`, which builds it");
            return Err(text.into());
        }
    }
    Ok(programs)
}

/// Runs `cargo build` for the control node and the sidecar, which the demo starts as child
/// processes. `folder` is the output directory of the demo's own build, such as `target/debug`. The
/// two binaries are built there too, with the same profile.
fn build_with(cargo: &Path, folder: &Path) -> Result<(), Error> {
    // Cargo names the directory after the profile, except that `dev` builds into `debug`.
    let profile = match folder.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "dev",
        Some(profile) => profile,
    };
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .ok_or("the workspace of the examples is unknown")?;

    let mut command = std::process::Command::new(cargo);
    command
        .current_dir(workspace)
        .args(["build", "--profile", profile])
        .args(["--bin", "callboard", "--bin", "callboard-sidecar"])
        // Cargo unifies the features of all selected packages. Selecting the demo too gives the
        // dependencies the same features as in the demo's own build, so they are not rebuilt.
        .args(["--workspace", "--example", "demo"])
        .stdin(Stdio::null());
    if let Some(target) = folder.parent() {
        command.arg("--target-dir").arg(target);
    }

    // `cargo run` has set `CARGO_PKG_*` and `CARGO_MANIFEST_*` for this process. If the nested
    // cargo inherited them, it would see a changed environment and rebuild packages.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(describes_package) {
            command.env_remove(name);
        }
    }

    if !command.status()?.success() {
        return Err("building the control node and the sidecar failed".into());
    }
    Ok(())
}

fn describes_package(variable: &str) -> bool {
    variable.starts_with("CARGO_PKG_") || variable.starts_with("CARGO_MANIFEST_")
}

/// A running program, killed when dropped.
pub(crate) struct Program {
    pub(crate) name: String,
    child: Child,
    // An instance exits when this pipe closes, so that none outlives a killed demo.
    _stdin: Option<ChildStdin>,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Program {
    /// Starts a program that logs to a file in `logs`.
    pub(crate) fn start(name: &str, mut command: Command, logs: &Path) -> Result<Self, Error> {
        let log = std::fs::File::create(log_of(logs, name))?;
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            // A terminal sends Ctrl-C to the whole process group; the demo stops its programs
            // itself, in order.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| format!("starting {name}: {error}"))?;

        let stdin = child.stdin.take();
        let stdout = child.stdout.take().ok_or("standard output is not piped")?;
        let lines = BufReader::new(stdout).lines();
        Ok(Self {
            name: name.to_owned(),
            child,
            _stdin: stdin,
            lines,
        })
    }

    /// Waits for the line of JSON that every program prints when it has started.
    pub(crate) async fn startup_line(&mut self) -> Result<serde_json::Value, Error> {
        let name = &self.name;
        match tokio::time::timeout(START_LIMIT, self.lines.next_line()).await {
            Ok(Ok(Some(line))) => Ok(serde_json::from_str(&line)?),
            Ok(Ok(None)) => Err(format!("{name} exited at its start").into()),
            Ok(Err(error)) => Err(format!("reading the output of {name} failed: {error}").into()),
            Err(_) => Err(format!("{name} did not start within {START_LIMIT:?}").into()),
        }
    }

    /// Whether the program is running.
    pub(crate) fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Sends SIGKILL and returns the time.
    pub(crate) async fn kill(&mut self) -> Result<Instant, Error> {
        self.child.start_kill()?;
        let killed = Instant::now();
        self.child.wait().await?;
        Ok(killed)
    }

    /// Stops the program with SIGTERM, and kills it if that takes too long.
    pub(crate) async fn end(mut self) {
        let id = self.child.id();
        if let Some(pid) = id.and_then(|id| Pid::from_raw(id.cast_signed())) {
            // Fails if the process has already exited.
            _ = kill_process(pid, Signal::TERM);
        }

        let exited = tokio::time::timeout(END_LIMIT, self.child.wait()).await;
        if exited.is_err() {
            // Fails if the process has exited since.
            _ = self.child.kill().await;
        }
    }
}

/// The path of a program's log.
pub(crate) fn log_of(logs: &Path, name: &str) -> PathBuf {
    logs.join(format!("{name}.log"))
}
