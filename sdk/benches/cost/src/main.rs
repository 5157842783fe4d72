//! The CPU time of a request through each interface of the SDK, beside the library that an
//! application would use without it. `sidecar/docs/comparison.md` has the command and the results.
//!
//! The optional arguments are the number of rounds, and a part of the names of the wanted rows.
//!
//! The speed of a machine drifts, so an interface and its peer take turns in each round, and the
//! ratio is the median of the rounds' ratios.

mod callers;
mod cases;
mod certificates;
mod measure;
mod servers;

use cases::{CASES, Case};
use measure::cpu_us_per_request;

const ROUNDS: usize = 9;

fn main() -> Result<(), callboard::Cause> {
    let mut arguments = std::env::args().skip(1);
    let rounds = arguments.next().map_or(Ok(ROUNDS), |text| text.parse())?;
    if rounds == 0 {
        return Err("the number of rounds must be at least 1".into());
    }
    let wanted = arguments.next().unwrap_or_default();

    println!("| Interface | Peer | Peer, µs | SDK, µs | Ratio |");
    println!("| --- | --- | --- | --- | --- |");
    for case in CASES.iter().filter(|case| case.name.contains(&wanted)) {
        print_row(case, rounds)?;
    }
    Ok(())
}

fn print_row(case: &Case, rounds: usize) -> Result<(), callboard::Cause> {
    let mut peer_us = Vec::new();
    let mut sdk_us = Vec::new();
    for _ in 0..rounds {
        peer_us.push(cpu_us_per_request(case.peer, case.work)?);
        sdk_us.push(cpu_us_per_request(case.sdk, case.work)?);
    }

    let pairs = sdk_us.iter().zip(&peer_us);
    let ratio = median(pairs.map(|(sdk, peer)| sdk / peer).collect());
    println!(
        "| {} | {} | {:.1} | {:.1} | {ratio:.2} |",
        case.name,
        case.peer_name,
        median(peer_us),
        median(sdk_us),
    );
    Ok(())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
