//! Hosts in a network that reaches nothing else. Each is a container that boots systemd (`boot.sh`),
//! with a root shell (`host.sh`).

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{ChildStdin, Command};
use std::time::Duration;

use callboard_tests::namespace::{Namespace, ip};
use callboard_tests::process::Process;
use callboard_tests::{binaries, needs, tools, wait};
use tempfile::TempDir;

use crate::shell::Session;

pub(crate) const LIMIT: Duration = Duration::from_secs(150);
/// How long a host that reboots is without its network.
const BOOT_TIME: Duration = Duration::from_secs(5);

/// The bridge between the hosts.
pub(crate) struct Switch {
    network: Namespace,
    /// The home directories of all hosts, for `scp`.
    homes: TempDir,
}

/// A host. Its processes end when it is dropped.
pub(crate) struct Host {
    shell: Session,
    input: ChildStdin,
    boot: Command,
    pub(crate) home: PathBuf,
    disk: TempDir,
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
        needs::program("systemd-nspawn");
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

        let home = self.homes.path().join(name);
        std::fs::create_dir(&home).expect("each host has a name of its own");
        let disk = tempfile::tempdir().expect("creating a temporary directory succeeds");
        let control = binaries::control();
        let programs = control.parent().expect("a binary is in a directory");
        let shared = [binaries::workspace(), &tools::cache(), programs]
            .into_iter()
            .filter(|path| path.exists())
            .map(|path| path.display().to_string())
            .collect::<Vec<_>>();

        let mut boot = Command::new(needs::program("unshare"));
        boot.args(["--mount", "/bin/bash"])
            .arg(binaries::workspace().join("tests/install/boot.sh"))
            .process_group(0)
            .env_clear()
            .env("NAME", name)
            .env("DISK", disk.path())
            .env("NETWORK", network.name())
            .env("BINARIES", programs)
            .env("HOMES", self.homes.path())
            .env("SHARED", shared.join("\n"));

        let (shell, input) = start(&mut boot);
        Host {
            shell,
            input,
            boot,
            home,
            disk,
            network,
        }
    }
}

/// Boots a host, and waits for its shell.
fn start(boot: &mut Command) -> (Session, ChildStdin) {
    let (process, mut input) = Process::with_input(boot);
    writeln!(
        input,
        "{}\nset +e; trap 'failed=$?' ERR; echo ready",
        include_str!("host.sh")
    )
    .expect("the shell runs");
    assert_eq!(process.line(LIMIT), "ready");
    (Session(process), input)
}

impl Drop for Host {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let mut journal = Command::new("journalctl");
            journal
                .args(["--lines=60", "--root"])
                .arg(self.disk.path().join("root"));
            match journal.output() {
                Ok(output) => eprintln!("{}", String::from_utf8_lossy(&output.stdout)),
                Err(error) => eprintln!("reading the journal: {error}"),
            }
        }

        // `boot.sh` is outside the network, and removes the cgroups.
        self.network.kill_processes();
        let _ = wait::within(LIMIT, || (!self.shell.0.is_alive()).then_some(()));
    }
}

impl Host {
    fn reboot(&mut self) {
        writeln!(self.input, "systemctl reboot; sleep infinity").expect("the shell runs");
        self.shell.0.wait(LIMIT);

        configure(&self.network, "link set eth0 down");
        std::thread::sleep(BOOT_TIME);
        configure(&self.network, "link set eth0 up");
        (self.shell, self.input) = start(&mut self.boot);
    }

    /// Types commands into the shell, and returns what they print; as an error if one of them
    /// fails. `sudo reboot` by itself returns with the shell of the next boot.
    pub(crate) fn run(&mut self, commands: &str) -> Result<String, String> {
        if commands.trim() == "sudo reboot" {
            self.reboot();
            return Ok(String::new());
        }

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
