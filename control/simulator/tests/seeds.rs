//! The first seeds of the simulation, and that a seed determines a run.
#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::process::Command;

fn simulate(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_simulate"))
        .args(arguments)
        .output()
        .expect("the program starts");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    text
}

#[test]
fn the_first_seeds_have_no_finding() {
    simulate(&["--seeds", "2"]);
}

#[test]
#[ignore = "slow: cargo verify"]
fn the_next_seeds_have_no_finding() {
    simulate(&["--first", "3", "--seeds", "6"]);
}

/// In 8218, a session is renewed while its deletion is in the log. In the others, a check expires
/// at a leader without a lease.
#[test]
#[ignore = "slow: cargo verify"]
fn no_expiry_follows_an_accepted_renewal() {
    for seed in ["2359", "2921", "6131", "8218", "8892"] {
        simulate(&["--seed", seed]);
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn lasting_faults_and_an_operator_cause_no_finding() {
    simulate(&["--scenario", "operator", "--seeds", "1"]);
}

/// The client agent cannot connect to the leader, and neither can one of the other servers.
#[test]
#[ignore = "slow: cargo verify"]
fn a_detour_goes_through_a_server_that_reaches_the_leader() {
    simulate(&["--seed", "3941"]);
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_seed_determines_the_whole_log() {
    let [one, again, other] =
        ["2", "2", "1"].map(|seed| simulate(&["--seed", seed, "--log", "info,simulate=debug"]));
    assert!(one.lines().count() > 100, "{one}");
    assert_eq!(
        one.lines()
            .zip(again.lines())
            .find(|(one, again)| one != again),
        None
    );
    assert!(one == again && one != other);
    assert!(
        one.ends_with(&simulate(&["--seed", "2"])),
        "the log changes the run"
    );
}
