//! Hosts in a network that reaches nothing else. Each is a root shell with a network namespace, and
//! with `/etc` and `/var` of its own (`host.sh`). `systemctl.sh` stands in for systemd.

use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::ChildStdin;
use std::time::Duration;

use callboard_tests::binaries;
use callboard_tests::namespace::{Namespace, ip};
use callboard_tests::process::Process;
use tempfile::TempDir;

use crate::shell::Session;

pub(crate) const LIMIT: Duration = Duration::from_secs(90);

/// The bridge between the hosts.
pub(crate) struct Switch {
    network: Namespace,
    /// A link to the home directory of each host, for `scp`.
    homes: TempDir,
}

/// A host. Its processes end when it is dropped.
pub(crate) struct Host {
    shell: Session,
    input: ChildStdin,
    pub(crate) home: TempDir,
    network: Namespace,
}

fn configure(network: &Namespace, line: &str) {
    let arguments: Vec<_> = ["-n", network.name()]
        .into_iter()
        .chain(line.split(' '))
        .collect();
    ip(&arguments).expect("configuring the network succeeds");
}

impl Switch {
    pub(crate) fn make() -> Switch {
        let network = Namespace::make("switch");
        configure(&network, "link add switch up type bridge");
        let homes = tempfile::tempdir().expect("creating a temporary directory succeeds");
        Switch { network, homes }
    }

    /// Adds a host with an address in 10.0.0.0/8.
    pub(crate) fn host(&self, name: &str, address: &str) -> Host {
        let network = Namespace::make(&format!("host-{name}"));
        configure(
            &self.network,
            &format!(
                "link add to-{name} type veth peer name eth0 netns {}",
                network.name()
            ),
        );
        configure(
            &self.network,
            &format!("link set to-{name} master switch up"),
        );
        configure(&network, &format!("addr add {address}/8 dev eth0"));
        configure(&network, "link set eth0 up");
        let home = tempfile::tempdir().expect("creating a temporary directory succeeds");
        symlink(&home, self.homes.path().join(name)).expect("each host has a name of its own");

        let mut command = network.inside(Path::new("unshare"));
        command
            .args(["--mount", "--uts", "bash", "-e"])
            .current_dir(&home)
            .process_group(0);
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env(
            "BINARIES",
            binaries::control()
                .parent()
                .expect("a binary is in a directory"),
        );
        command
            .env("NAME", name)
            .env("HOMES", self.homes.path())
            .env("SOURCES", binaries::workspace().join("tests/install"));

        let (process, mut input) = Process::with_input(&mut command);
        // If a mount fails, the shell ends before a command can change this machine.
        writeln!(
            input,
            "{}\nset +e; trap 'failed=$?' ERR; echo ready",
            include_str!("host.sh")
        )
        .expect("the shell runs");
        assert_eq!(process.line(LIMIT), "ready");
        Host {
            shell: Session(process),
            input,
            home,
            network,
        }
    }
}

impl Drop for Host {
    /// `callboard-sidecar run` takes its application out of the process group of the shell.
    fn drop(&mut self) {
        self.network.kill_processes();
    }
}

impl Host {
    /// Types commands into the shell, and returns what they print; as an error if one of them
    /// fails.
    pub(crate) fn run(&mut self, commands: &str) -> Result<String, String> {
        writeln!(
            self.input,
            "failed=0; {{\n{commands}\n}} </dev/null 2>&1; echo; echo \"exit code $failed\""
        )
        .expect("the shell runs");
        let mut printed = String::new();
        loop {
            let line = self.shell.0.line(LIMIT);
            match line.strip_prefix("exit code ") {
                Some("0") => return Ok(printed),
                Some(_) => return Err(printed + &line),
                None => printed += &(line + "\n"),
            }
        }
    }
}
