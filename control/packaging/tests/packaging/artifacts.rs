//! The files that `cargo artifacts` makes, and what it refuses.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use callboard_tests::needs;
use callboard_tests::process::succeed;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const NAMES: [&str; 2] = ["callboard", "callboard-sidecar"];
/// The architectures, with their numbers in the header of a binary.
const ARCHITECTURES: [(&str, u8); 2] = [("amd64", 62), ("arm64", 183)];
/// Where the header has that number.
const MACHINE_OFFSET: u64 = 18;

#[test]
#[ignore = "needs dpkg-deb: cargo verify"]
fn the_files_of_a_version_replace_those_of_the_run_before() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    shell(
        root,
        "mkdir out; cd out; touch callboard-0.0.1.tgz; sha256sum *.tgz >SHA256SUMS",
    );

    let printed = succeed(with_stand_ins(root, VERSION).arg(format!("--tag=v{VERSION}")));

    assert_eq!(printed.lines().count(), 12, "{printed}");
    assert_eq!(fs::read_dir(root.join("out")).unwrap().count(), 12);
    let checked = shell(root, "cd out; sha256sum --check SHA256SUMS");
    assert_eq!(checked.lines().count(), 11, "{checked}");

    let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("chart");
    shell(root, &format!("tar -xf out/callboard-{VERSION}.tgz"));
    succeed(
        Command::new("diff")
            .arg("-r")
            .arg(chart)
            .arg(root.join("callboard")),
    );

    for (architecture, _) in ARCHITECTURES {
        for name in NAMES {
            check_contents(root, name, architecture);
        }
    }
}

#[test]
fn a_tag_that_differs_from_the_version_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    for tag in ["v0.0.1", VERSION, &format!("v{VERSION}-rc1")] {
        let mut command = without_workspace(directory.path());
        refuses(
            command.args(["--tag", tag]),
            &format!("whose tag is v{VERSION}"),
        );
    }
}

#[test]
fn a_directory_with_other_files_is_refused_and_kept() {
    for script in [
        "touch callboard.hcl",
        "touch other; echo '00  other' >SHA256SUMS",
    ] {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let before = shell(root, &format!("mkdir out; cd out; {script}; ls"));

        refuses(&mut without_workspace(root), "is not from an earlier run");
        assert_eq!(shell(root, "ls out"), before);
    }
}

#[test]
#[ignore = "needs dpkg-deb: cargo verify"]
fn programs_of_another_version_or_architecture_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let mut command = with_stand_ins(root, "0.0.1");
    refuses(&mut command, &format!("the sources are version {VERSION}"));

    shell(root, "cp amd64/callboard-sidecar arm64");
    refuses(
        &mut command,
        "callboard-sidecar is for amd64, not for arm64",
    );
}

#[test]
#[ignore = "needs dpkg-deb: cargo verify"]
fn a_missing_target_or_tool_is_refused_before_any_build() {
    needs::program("dpkg-deb");
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();

    // A toolchain on amd64, whose targets are directories and which has no linker for arm64.
    let rustc = "case $1 in -vV) echo host: x86_64-unknown-linux-gnu;; *) echo $4;; esac";
    let cargo = "echo \"$*\" >>calls; test $3 = x86_64-unknown-linux-gnu";
    for (name, script) in [("rustc", rustc), ("cargo", cargo)] {
        fs::write(root.join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
    }
    shell(root, "chmod +x rustc cargo; mkdir x86_64-unknown-linux-gnu");
    let mut command = without_workspace(root);
    command
        .env_clear()
        .env("PATH", format!("{}:/usr/bin:/bin", root.display()));

    refuses(&mut command, "rustup target add aarch64-unknown-linux-gnu");
    shell(root, "mkdir aarch64-unknown-linux-gnu");
    refuses(
        &mut command,
        "apt install gcc-aarch64-linux-gnu libc6-dev-arm64-cross",
    );

    shell(root, "ln -s $(command -v dpkg-deb) .");
    command.env("PATH", root).arg("--guided");
    refuses(&mut command, "--guided needs python3");

    let calls = fs::read_to_string(root.join("calls")).unwrap();
    assert!(!calls.contains("--package"), "{calls}");
}

/// The package, the image and the archive of an architecture have its binary, and say so.
fn check_contents(root: &Path, name: &str, architecture: &str) {
    let binary = format!("{architecture}/{name}");
    let stem = format!("out/{name}_{VERSION}_{architecture}");
    let compare = format!("tar -xO ./usr/bin/{name} | cmp - {binary}");

    shell(
        root,
        &format!("dpkg-deb --fsys-tarfile {stem}.deb | {compare}"),
    );
    let field = shell(root, &format!("dpkg-deb --field {stem}.deb Architecture"));
    assert_eq!(field.trim(), architecture);

    let extract = format!("tar -xOf {stem}.oci.tar");
    let manifest = &json(root, &format!("{extract} manifest.json"))[0];
    shell(
        root,
        &format!("{extract} {} | {compare}", manifest["Layers"][0]),
    );
    let config = json(root, &format!("{extract} {}", manifest["Config"]));
    assert_eq!(config["architecture"], architecture);

    let archive = format!("callboard_{VERSION}_linux_{architecture}");
    shell(root, &format!("tar -xf out/{archive}.tar.gz"));
    for check in [
        format!("test -x bin/{name}; cmp bin/{name} ../{binary}"),
        format!("grep ExecStart=/usr/local/bin/{name} lib/systemd/system/{name}.service"),
        format!("ls share/doc/{name}/third-party-notices.gz share/man/man1/callboard.1.gz"),
    ] {
        shell(&root.join(&archive), &check);
    }
}

/// The command, with `root/out` as its destination.
fn artifacts(root: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_packaging"));
    command.args(["artifacts", "--out"]).arg(root.join("out"));
    command
}

/// The command in a directory where a missed refusal cannot start the long build.
fn without_workspace(root: &Path) -> Command {
    let mut command = artifacts(root);
    command.current_dir(root);
    command
}

/// The command with programs of `version` below `root`. They differ only in their headers, so those
/// of the other architecture cannot run.
fn with_stand_ins(root: &Path, version: &str) -> Command {
    needs::program("dpkg-deb");
    fs::write(root.join("main.c"), include_str!("stand_in.c")).expect("writing succeeds");
    shell(root, &format!("cc -DVERSION='\"{version}\"' main.c"));

    for (architecture, machine) in ARCHITECTURES {
        for name in NAMES {
            shell(root, &format!("install -D a.out {architecture}/{name}"));
            File::options()
                .write(true)
                .open(root.join(architecture).join(name))
                .and_then(|file| file.write_all_at(&[machine], MACHINE_OFFSET))
                .expect("writing succeeds");
        }
    }

    let mut command = artifacts(root);
    command.arg("--programs").arg(root);
    command
}

#[track_caller]
fn refuses(command: &mut Command, reason: &str) {
    let output = command.output().expect("starting the command succeeds");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains(reason),
        "{error}"
    );
}

fn shell(directory: &Path, script: &str) -> String {
    succeed(
        Command::new("sh")
            .args(["-ec", script])
            .current_dir(directory),
    )
}

fn json(directory: &Path, script: &str) -> serde_json::Value {
    serde_json::from_str(&shell(directory, script)).expect("the script prints JSON")
}
