//! Compares the two tallies of each client. A client does worse on our side if it has more failures
//! than chance explains, a clearly longer outage, or clearly slower transfers.
//!
//! Where HAProxy loses nothing and nothing restarts, one error or cut connection is a finding.

use std::cmp::Reverse;

use super::tally::Tally;
use super::world::{Client, Habit, Route, Service, World};

/// By how much an outage may be longer. The two sides restart by themselves, a new instance must
/// pass a check that runs every two seconds, and the machine may be loaded.
const LEEWAY_MS: u64 = 4000;
/// A transfer may take twice as long, and this much more.
const TRANSFER_LEEWAY_MS: u64 = 1000;

pub(super) struct Verdict {
    pub(super) table: String,
    pub(super) findings: Vec<String>,
}

pub(super) fn judge(world: &World, ours: &[Tally], plain: &[Tally]) -> Verdict {
    let mut table = format!(
        "  {:<20}{:>14}{:>14}{:>18}{:>16}\n",
        "ours / HAProxy", "good", "failed", "longest gap, ms", "quickest, ms"
    );
    let mut findings = Vec::new();

    let clients = (world.services.iter())
        .flat_map(|service| service.clients.iter().map(move |client| (service, client)));
    for ((service, client), (ours, plain)) in clients.zip(ours.iter().zip(plain)) {
        let name = format!("{} {}", service.name, client.route.name());
        let by_restarts = failures_by_restarts(world, service, client);
        let mut harms = harms(client, by_restarts, ours, plain);

        // Otherwise a fault of this test would let both sides fail alike, and pass.
        if plain.good == 0 && must_succeed(world, service, client) {
            harms.push("nothing succeeds through HAProxy, so nothing is compared".to_owned());
        }

        table += &row(&name, ours, plain);
        for harm in harms {
            table += &format!("      WORSE: {harm}\n");
            findings.push(format!("{name}: {harm}"));
        }
    }
    Verdict { table, findings }
}

fn harms(client: &Client, by_restarts: usize, ours: &Tally, plain: &Tally) -> Vec<String> {
    let mut harms = Vec::new();

    // Two standard deviations of the difference between two counts with the same mean.
    let by_chance = (2.0 * (2.0 * plain.failed() as f64).sqrt()) as usize;
    // A stall of the machine can make calls late, but it refuses and cuts none.
    let by_stalls = ours.timed_out().min(client.burst + ours.good / 20);
    if ours.failed() > plain.failed() + by_chance + by_stalls + by_restarts {
        let what = if client.route.is_held() {
            "cuts"
        } else {
            "failed calls"
        };
        harms.push(format!(
            "{} {what} against {}",
            ours.failed(),
            plain.failed()
        ));
    }

    if client.route.is_transfer() {
        if let (Some(our_ms), Some(plain_ms)) = (ours.quickest_ms, plain.quickest_ms)
            && our_ms > 2 * plain_ms + TRANSFER_LEEWAY_MS
        {
            harms.push(format!("a transfer takes {our_ms} ms against {plain_ms}"));
        }
    } else if ours.longest_gap_ms > plain.longest_gap_ms + LEEWAY_MS {
        harms.push(format!(
            "{} ms without a success against {}",
            ours.longest_gap_ms, plain.longest_gap_ms
        ));
    }
    harms
}

/// The services that a client's calls need.
fn needed<'a>(world: &'a World, service: &'a Service, client: &Client) -> Vec<&'a Service> {
    let is_nested = matches!(client.route, Route::Nested { .. });
    let dependency = service.dependency.filter(|_| is_nested);
    let other = (dependency.map(|position| &world.services[position]))
        .filter(|other| other.name != service.name);
    std::iter::once(service).chain(other).collect()
}

/// How many failures the restarts of a world can cost either side, by their timing alone.
fn failures_by_restarts(world: &World, service: &Service, client: &Client) -> usize {
    let mut failures = 0;
    for needed in needed(world, service, client) {
        let Some(deployment) = needed.deployment else {
            continue;
        };
        let may_be_alone =
            needed.hosts.len() == 1 || matches!(needed.habit, Habit::SmallQueue { .. });

        failures += if client.route.is_held() {
            // Each may be at the instance that ends.
            client.starts_ms.len()
        } else if may_be_alone {
            busiest_leeway(client, deployment.at_ms)
        } else {
            // One may arrive just as its connection closes.
            1
        };
    }
    failures
}

/// The most calls that a client begins within the leeway, anywhere after `from_ms`.
fn busiest_leeway(client: &Client, from_ms: u64) -> usize {
    let starts = client.starts_ms.iter();
    let calls_from = |&first: &u64| {
        let leeway = first..first + LEEWAY_MS;
        starts
            .clone()
            .filter(|start| leeway.contains(start))
            .count()
    };
    let firsts = starts.clone().filter(|&&start| start >= from_ms);
    firsts.map(calls_from).max().unwrap_or(0)
}

fn must_succeed(world: &World, service: &Service, client: &Client) -> bool {
    let is_given_up = matches!(client.route, Route::Hung | Route::Optional { .. });
    let is_long_query = client.starts_ms.len() == 1;
    let may_be_busy = needed(world, service, client)
        .iter()
        .any(|needed| matches!(needed.habit, Habit::SmallQueue { .. }));
    !is_given_up && (is_long_query || !may_be_busy)
}

fn row(name: &str, ours: &Tally, plain: &Tally) -> String {
    let quickest = |tally: &Tally| tally.quickest_ms.map_or("-".into(), |ms| ms.to_string());
    let mut text = format!(
        "  {name:<20}{:>14}{:>14}{:>18}{:>16}\n",
        format!("{} / {}", ours.good, plain.good),
        format!("{} / {}", ours.failed(), plain.failed()),
        format!("{} / {}", ours.longest_gap_ms, plain.longest_gap_ms),
        format!("{} / {}", quickest(ours), quickest(plain)),
    );

    if ours.failures != plain.failures {
        for (side, tally) in [("ours", ours), ("HAProxy", plain)] {
            let mut failures: Vec<_> = tally.failures.iter().collect();
            failures.sort_by_key(|(_, count)| Reverse(**count));
            for (reason, count) in failures.into_iter().take(3) {
                text += &format!("      {side}, {count} times: {reason}\n");
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::tally::TIMED_OUT;
    use super::*;

    fn tally(reason: &str, failed: usize) -> Tally {
        Tally {
            good: 100 - failed,
            failures: [(reason.to_owned(), failed)].into(),
            longest_gap_ms: 1000,
            quickest_ms: Some(1000),
        }
    }

    fn is_worse(route: Route, ours: &Tally, plain: &Tally) -> bool {
        let client = Client {
            route,
            patience_ms: 1000,
            starts_ms: vec![0; 100],
            burst: 1,
        };
        !harms(&client, 0, ours, plain).is_empty()
    }

    #[test]
    fn failures_count_beyond_chance() {
        for (reason, ours, plain, expected) in [
            ("reset", 1, 0, true),
            ("reset", 24, 20, false),
            ("reset", 40, 20, true),
            (TIMED_OUT, 2, 0, false),
            (TIMED_OUT, 10, 0, true),
            (TIMED_OUT, 100, 100, false),
        ] {
            let found = is_worse(Route::Quick, &tally(reason, ours), &tally(reason, plain));
            assert_eq!(found, expected, "{ours} against {plain}: {reason}");
        }
    }

    #[test]
    fn only_clearly_longer_outages_and_transfers_count() {
        let plain = tally("reset", 0);
        for (ms, expected) in [(2500, false), (6000, true)] {
            let ours = Tally {
                longest_gap_ms: ms,
                quickest_ms: Some(ms),
                ..tally("reset", 0)
            };
            for route in [Route::Quick, Route::Download { megabytes: 1 }] {
                assert_eq!(is_worse(route, &ours, &plain), expected, "{route:?}, {ms}");
            }
        }
    }
}
