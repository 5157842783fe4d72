//! Chaos test: real processes under constant load, with one fault after the other.
//!
//! `cargo verify chaos` runs a round of one minute, and `cargo verify long chaos` one of ten.
//! It prints a row per fault: calls, failures,
//! latency, and the time until every instance was registered again. It fails when an idempotent
//! call failed, when any call failed during the rolling restart, or when an instance was not
//! registered again in time.
//!
//! The instances are this same test, started with an instance id in the environment.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the suite prints a table"
)]

mod faults;
mod instance;
mod load;
mod report;
mod stage;

use std::time::Duration;

use callboard_tests::length;
use callboard_tests::network::Network;

/// The environment variable with the duration of a round, such as `40s` or `10m`.
const LENGTH_VARIABLE: &str = "CALLBOARD_CHAOS";
/// The default duration, long enough for every fault to take effect.
const LENGTH_SHORT: Duration = Duration::from_secs(54);

/// An error that ends the round.
type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root for network namespaces: cargo verify"]
async fn calls_succeed_through_every_fault() -> Result<(), Error> {
    if let Ok(id) = std::env::var(instance::ID_VARIABLE) {
        return instance::run(&id).await;
    }
    let length = length::from_env(LENGTH_VARIABLE, LENGTH_SHORT)?;
    assert!(
        round(length).await?,
        "a requirement was not met; see the table"
    );
    Ok(())
}

/// Runs every fault once. Returns whether all requirements were met.
async fn round(length: Duration) -> Result<bool, Error> {
    let network = Network::make("chaos")?;
    let mut stage = stage::Stage::open(network).await?;
    let load = load::Load::start(&stage)?;
    let faults = faults::ALL;
    let each = length / faults.len() as u32;
    let mut rows = Vec::new();
    for fault in faults {
        rows.push(faults::run_fault(fault, each, &mut stage, &load).await?);
        report::progress(rows.last());
    }
    load.stop().await;
    let held = report::table(&rows, stage::BEAT_MAX);
    if !held {
        stage.show_logs();
    }
    stage.close().await;
    Ok(held)
}
