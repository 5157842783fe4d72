//! The steps of `cargo verify long`: upgrades, random seeds, soaks and large fleets. Together they take hours.

use std::process::Command;

use callboard_tests::binaries::{RELEASES, released_path, workspace};
use callboard_tests::cargo::cargo;
use callboard_tests::seed;

use crate::nextest::{self, Build};
use crate::step::{Outcome, Step, run};
use crate::{fuzz, install};

/// All long steps, in order.
pub(crate) const STEPS: &[Step] = &[
    install::STEP,
    Step::new("upgrade", "data and clusters of the released commits, built from the history", upgrade),
    Step::new("random", "the tests of `cargo test` and `cargo verify` with a random seed", random),
    Step::new("presence", "200 processes through faults, then 100 are killed", || {
        soak("data_plane", "presence::fleet", &[("CALLBOARD_PRESENCE", "200")])
    }),
    Step::new("damage", "60 rounds of kill -9 with a damaged log", || {
        soak("cluster", "durability::damage", &[("CALLBOARD_DAMAGE", "60")])
    }),
    Step::new("failover", "200 leaders die, hang or are cut off", || {
        soak("cluster", "linear::cluster", &[("CALLBOARD_FAILOVER", "200")])
    }),
    Step::new("outage", "a host without servers for a minute", || {
        soak("cluster", "local_state::", &[("CALLBOARD_OUTAGE", "60s")])
    }),
    Step::new("snapshot", "the memory for saving and restoring 1 GiB", || {
        soak("cluster", "size::snapshots::long_", &[])
    }),
    Step::new("files", "files near the limits, within 700 MiB", || soak("cluster", "size::files::long_", &[])),
    Step::new("sidecar", "a million requests while sidecars are replaced", || {
        soak("data_plane", "replacement::", &[("CALLBOARD_SIDECAR_LONG", "1")])
    }),
    Step::new("chaos", "ten minutes of faults under load", || {
        soak("data_plane", "chaos::", &[("CALLBOARD_CHAOS", "10m")])
    }),
    Step::new("console", "every action in a large fleet, and the figures", || soak("console", "::long_", &[])),
    Step::new("clients", "Ansible, consul-client, py-consul's suite, a quiet gRPC stream and random xDS rules", || {
        soak("interop", "::long_", &[])
    }),
    Step::new("packages", "the packages in lintian and in a fresh Debian; needs root", packages),
    Step::new("seeds", "10,000 simulated clusters", || simulate(&["--", "--seeds", "10000"])),
    Step::new("bugs", "the simulator finds eight known bugs", || {
        simulate(&["--features", "bugs", "--", "--bug", "all"])
    }),
    Step::new("fuzz", "each fuzz target for ten minutes", fuzz::all),
];

fn upgrade() -> Outcome {
    RELEASES.into_iter().filter(|commit| !released_path(commit).is_file()).try_for_each(build_release)?;
    nextest::run(nextest::command(Build::Debug, "binary(=cluster) and test(/^upgrade::/)")?.arg("--run-ignored=all"))
}

/// Builds the control node of a commit of this repository.
fn build_release(commit: &str) -> Result<(), String> {
    let sources = tempfile::tempdir().map_err(|error| format!("creating a temporary directory: {error}"))?;
    let (archive, binary) = (sources.path().join("sources.tar"), released_path(commit));
    run(Command::new("git").current_dir(workspace()).args(["archive", commit, "--output"]).arg(&archive))?;
    // The releases share a target directory. `-m` gives the files the current time, so that cargo sees them as changed.
    run(Command::new("tar").current_dir(&sources).arg("-xmf").arg(&archive))?;
    let target = binary.with_file_name("build");
    let mut build = cargo(&["build", "--quiet", "--locked", "--package", "callboard-control", "--target-dir"]);
    run(build.arg(&target).current_dir(&sources).env("CARGO_PROFILE_DEV_DEBUG", "0").env("CARGO_INCREMENTAL", "0"))?;
    std::fs::rename(target.join("debug/callboard"), &binary)
        .map_err(|error| format!("creating {}: {error}", binary.display()))
}

fn random() -> Outcome {
    let drawn = std::env::var(seed::VARIABLE).unwrap_or_else(|_| fastrand::u32(..).to_string());
    println!("   `{}={drawn} cargo verify long random` repeats this run", seed::VARIABLE);
    let mut command = nextest::command(Build::Debug, &format!("not {}", nextest::LONG))?;
    nextest::run(command.arg("--run-ignored=all").env(seed::VARIABLE, &drawn).env("PROPTEST_RNG_SEED", &drawn))
}

/// Runs the tests of a binary whose names contain `name`, optimized and one at a time. The variables select their long form.
fn soak(binary: &str, name: &str, variables: &[(&str, &str)]) -> Outcome {
    let mut command = nextest::command(Build::Release, &format!("test({name})"))?;
    nextest::run(
        command.args(["--test", binary, "--run-ignored=all", "--profile", "long"]).envs(variables.iter().copied()),
    )
}

fn packages() -> Outcome {
    install::debian(&[("lintian", "lintian"), ("debootstrap", "debootstrap")])?;
    run(&mut cargo(&["debian"]))?;
    soak("install", "::long_", &[])
}

fn simulate(arguments: &[&str]) -> Outcome {
    Ok(run(cargo(&["run", "--quiet", "--release", "--package", "callboard-simulator"]).args(arguments))?)
}
