//! The step `docker`: runs its tests with the engine that a variable names, or else in a guest.

use std::process::Command;
use std::time::Duration;

use callboard_tests::binaries::workspace;
use callboard_tests::cargo::cargo;
use callboard_tests::process::Process;
use callboard_tests::tools;

use crate::install::{self, Package};
use crate::nextest::{self, Build};
use crate::step::{Outcome, run};

const SHELL: &str = "CALLBOARD_TEST_DOCKER_SHELL";
const BOOT_LIMIT: Duration = Duration::from_secs(1000);

const FOR_IMAGES: &[Package] = &[
    ("busybox", "busybox-static"),
    ("caddy", "caddy"),
    ("nginx", "nginx-light"),
    ("py3versions", "python3"),
];
const FOR_GUEST: &[Package] = &[
    ("debootstrap", "debootstrap"),
    ("ip", "iproute2"),
    ("mke2fs", "e2fsprogs"),
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("ssh", "openssh-client"),
];

pub(crate) fn check() -> Outcome {
    install::all(FOR_IMAGES, &[])?;
    run(&mut cargo(&["images"]))?;

    let mut tests = nextest::command(Build::Debug, "binary(=install) and test(/^docker::/)")?;
    if std::env::var_os(SHELL).is_some() {
        return nextest::run_whole(&mut tests);
    }

    install::all(FOR_GUEST, &[])?;
    let directory = tools::cache().join("docker-guest-trixie");
    let script = |action: &str| {
        let mut command = Command::new("bash");
        command
            .arg(workspace().join("tests/install/docker/guest.sh"))
            .arg(action)
            .arg(&directory);
        command
    };
    run(&mut script("build"))?;

    // The guest ends when its input is closed.
    let (guest, _input) = Process::with_input(&mut script("serve"));
    guest
        .line_if_any(BOOT_LIMIT)
        .ok_or_else(|| guest.stderr())?;

    let shell = format!(
        "nsenter --net --target {} '{}/shell'",
        guest.pid(),
        directory.display()
    );
    nextest::run_whole(
        tests
            .env(SHELL, shell)
            .env("CALLBOARD_TEST_DOCKER_REBOOT", "1"),
    )
}
