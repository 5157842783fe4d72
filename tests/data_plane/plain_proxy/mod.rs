//! Never worse than a plain proxy: in generated worlds, the same calls go through HAProxy with round
//! robin, and through the sidecar or the SDK with their defaults.
//!
//! No instance in a world is broken, and no rule forbids a call. So a client that does worse on our
//! side has been harmed by us.
//!
//! | Module | Job |
//! | --- | --- |
//! | `world`, `generator` | what a world consists of, and how a seed chooses one |
//! | `stage` | runs a world on three hosts |
//! | `registry`, `side`, `settings`, `layout` | its nodes, its other processes, their files and ports |
//! | `role`, `application`, `clients` | the programs that this test runs as |
//! | `front`, `wire` | how they call each other |
//! | `tally`, `verdict` | what a client has seen, and whether that is worse beyond chance |

mod application;
mod clients;
mod front;
mod generator;
mod layout;
mod registry;
mod role;
mod settings;
mod side;
mod stage;
mod tally;
mod verdict;
mod wire;
mod world;

use std::panic::catch_unwind;
use std::thread;

use callboard_tests::{binaries, needs, seed, tools};
use parking_lot::Mutex;

/// An error that ends a call or a program.
type Error = Box<dyn std::error::Error + Send + Sync>;

/// Light worlds with one server, which starts quickly: one with Consul, and one with Callboard.
const SHORT_SEEDS: [u64; 2] = [17, 12];
/// The number of worlds in the long step, unless [`seed::COUNT_VARIABLE`] has another.
const LONG_COUNT: u64 = 60;

#[test]
#[ignore = "needs root, HAProxy and Consul: cargo verify"]
fn no_client_does_worse_than_with_haproxy() {
    compare(SHORT_SEEDS.into_iter());
}

#[test]
#[ignore = "needs root, HAProxy and Consul: cargo verify long plain-proxy"]
fn long_no_client_does_worse_in_many_worlds() {
    let first = seed::seed();
    compare(first..first + seed::count(LONG_COUNT));
}

/// Runs the worlds of these seeds, and fails at the end if any has a finding.
fn compare(seeds: impl Iterator<Item = u64> + Send) {
    if role::play_if_given() {
        return;
    }

    // On the test's own thread, a missing need has its reason reported.
    needs::root();
    for program in ["haproxy", "ip", "nft"] {
        needs::program(program);
    }
    let _required = (tools::CONSUL.program(), binaries::sidecar());

    let seeds = Mutex::new(seeds);
    let findings = Mutex::new(Vec::new());
    let test = thread::current();
    // One world for each core. On a busy machine, the debug builds would lose to HAProxy by their
    // CPU time alone.
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().unwrap().get() {
            // The name tells `this_test` what to start.
            let runner = thread::Builder::new().name(test.name().unwrap().to_owned());
            runner
                .spawn_scoped(scope, || run_worlds(&seeds, &findings))
                .unwrap();
        }
    });

    let mut findings = findings.into_inner();
    findings.sort();
    let lines: Vec<String> = findings
        .iter()
        .map(|(seed, finding)| format!("seed {seed}: {finding}"))
        .collect();
    assert!(
        lines.is_empty(),
        "{}\n`{}=SEED {}=1 cargo verify long plain-proxy` runs one world again",
        lines.join("\n"),
        seed::VARIABLE,
        seed::COUNT_VARIABLE
    );
}

/// Runs one world after the other, until no seed is left.
fn run_worlds(seeds: &Mutex<impl Iterator<Item = u64>>, findings: &Mutex<Vec<(u64, String)>>) {
    loop {
        let Some(seed) = seeds.lock().next() else {
            return;
        };
        let world = generator::world(seed);

        let found = match catch_unwind(|| stage::run(&world)) {
            Ok(results) => {
                let verdict = verdict::judge(&world, &results.ours, &results.plain);
                let logs = if verdict.findings.is_empty() {
                    ""
                } else {
                    &results.warnings
                };
                println!("{world}{}{logs}", verdict.table);
                verdict.findings
            }
            Err(_printed_panic) => {
                println!("{world}");
                vec!["the world did not run to its end; see the panic above".to_owned()]
            }
        };
        findings
            .lock()
            .extend(found.into_iter().map(|finding| (seed, finding)));
    }
}
