//! The steps of `cargo verify long`: soaks, thousands of seeds and large fleets, with release builds. All take hours.

use callboard_tests::binaries::workspace;
use callboard_tests::cargo::cargo;

use crate::install;
use crate::steps::{Outcome, Step, run};

/// Returns all long steps, in order.
pub(crate) fn all() -> Vec<Step> {
    vec![
        Step::new("install", "installs the programs and packages that the suites use", install::everything),
        Step::new("presence", "200 processes through faults, then 100 are killed", || {
            suite("presence", "PRESENCE", "200")
        }),
        Step::new("damage", "60 rounds of kill -9 with a damaged log", || suite("durability", "DAMAGE", "60")),
        Step::new("failover", "200 leaders die, hang or are cut off", || suite("linear", "FAILOVER", "200")),
        Step::new("outage", "a host without servers for a minute", || suite("e2e", "OUTAGE", "60s")),
        Step::new("sidecar", "a million requests while sidecars are replaced", || suite("e2e", "SIDECAR_LONG", "1")),
        Step::new("chaos", "ten minutes of faults under load", || suite("chaos", "CHAOS", "10m")),
        Step::new("console", "every action in a large fleet, and the figures", || suite("console", "CONSOLE", "5m")),
        Step::new("clients", "also Ansible, consul-client and py-consul's suite", || {
            suite("interop", "ALL_CLIENTS", "1")
        }),
        Step::new("packages", "the packages in a fresh Debian; needs root and debootstrap", packages),
        Step::new("seeds", "10,000 simulated clusters", || simulate(&["--", "--seeds", "10000"])),
        Step::new("bugs", "the simulator finds eight known bugs", || {
            simulate(&["--features", "bugs", "--", "--bug", "all"])
        }),
        Step::new("fuzz", "each fuzz target for ten minutes", fuzz),
    ]
}

/// Runs a suite with the variable `CALLBOARD_…` that selects its long form.
fn suite(name: &str, variable: &str, value: &str) -> Outcome {
    let mut command = cargo(&["test", "--quiet", "--release", "--workspace", "--test", name, "--", "--nocapture"]);
    command.env(format!("CALLBOARD_{variable}"), value).env("RUST_TEST_THREADS", "1");
    run(command)
}

fn packages() -> Outcome {
    match run(cargo(&["debian"])) {
        Outcome::Passed => suite("e2e", "PACKAGES", &workspace().join("target/debian").to_string_lossy()),
        other => other,
    }
}

fn simulate(arguments: &[&str]) -> Outcome {
    run(cargo(&[&["run", "--quiet", "--release", "--package", "callboard-simulator"], arguments].concat()))
}

fn fuzz() -> Outcome {
    let mut command = cargo(&["verify", "fuzz-smoke"]);
    command.env("CALLBOARD_FUZZ", "10m");
    run(command)
}
