//! Histories of clients of a real cluster whose leader dies, hangs or is cut off, and how long
//! writes are interrupted.
//!
//! `CALLBOARD_FAILOVER=200` runs 200 rounds with 32 clients instead of one round per fault with
//! few.
#![allow(clippy::print_stdout, reason = "the suite prints seeds and figures")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use callboard_tests::http::Connection;
use callboard_tests::member::{LONG, Member, has_settled_voters, text};
use callboard_tests::network::Network;
use callboard_tests::servers::three_servers;
use callboard_tests::stop::Stop;
use callboard_tests::wait;
use rustix::process::Signal;

use crate::linear::live::{Histories, KEYS, RECONNECT_PAUSE, key_step, lock_step};
use crate::linear::lock::{self, Lock};
use crate::linear::register::{self, Register};

/// The environment variable with the number of rounds.
const ROUNDS_VARIABLE: &str = "CALLBOARD_FAILOVER";
/// How long writes may be interrupted in a short run, in which other suites may use the machine.
/// Without them, it is less than 1.5 s.
const GAP_MAX: Duration = Duration::from_secs(20);

/// What happens to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// It is killed with SIGKILL.
    Dead,
    /// It is stopped with SIGSTOP: its connections stay open.
    Hung,
    /// Its network loses every packet.
    CutOff,
}

/// Three servers; the first one is in a network namespace of its own.
struct Stage {
    network: Network,
    servers: Vec<Member>,
}

impl Stage {
    fn open(folder: &Path) -> Stage {
        let (network, servers) = three_servers("failover", folder, Vec::new);
        Stage { network, servers }
    }

    /// Waits until the leader has contact with all voters, and returns its position.
    fn settled(&self) -> usize {
        wait::until("a healthy cluster", LONG * 2, || {
            let health = self.servers[1].get("/v1/operator/autopilot/health")?;
            let rows = health["Servers"].as_array()?;
            let leader = rows.iter().find(|row| row["Leader"] == true)?["Name"].clone();
            let known = self.servers.iter().all(|server| {
                server
                    .get("/v1/status/leader")
                    .is_some_and(|leader| !text(&leader).is_empty())
            });
            (known && has_settled_voters(&health, 3)).then_some(())?;
            self.servers
                .iter()
                .position(|server| leader == server.name.as_str())
        })
    }

    /// Makes the first server the leader.
    fn lead_first(&self) {
        let own = self.servers[0]
            .get("/v1/agent/self")
            .expect("the agent's own data");
        let path = format!(
            "/v1/operator/raft/transfer-leader?id={}",
            text(&own["Config"]["NodeID"])
        );
        wait::until_true("the first server to lead", LONG, || {
            self.settled() == 0 || {
                // The request fails while another transfer is under way.
                let _ = self.servers[1].http.request("POST", &path, b"");
                false
            }
        });
    }

    /// Causes a fault of the leader, and returns how long writes were interrupted at each of the
    /// other servers.
    fn fail(&mut self, fault: Fault) -> Vec<Duration> {
        if fault == Fault::CutOff {
            self.lead_first();
        }
        let leader = self.settled();
        match fault {
            Fault::Dead => self.servers[leader].process.kill(),
            Fault::Hung => self.servers[leader].process.signal(Signal::STOP),
            Fault::CutOff => self.network.cut().expect("cutting the link succeeds"),
        }
        let begun = Instant::now();
        let others: Vec<SocketAddr> = self.others(leader);
        thread::scope(|scope| {
            let gaps: Vec<_> = others
                .iter()
                .map(|address| scope.spawn(move || first_write(*address, begun)))
                .collect();
            gaps.into_iter()
                .map(|gap| gap.join().expect("the writer does not panic"))
                .collect()
        })
    }

    /// Ends a fault.
    fn heal(&mut self, fault: Fault, leader: usize) {
        match fault {
            Fault::Dead => self.servers[leader].restart(),
            Fault::Hung => self.servers[leader].process.signal(Signal::CONT),
            Fault::CutOff => self.network.restore().expect("restoring the link succeeds"),
        }
    }

    fn others(&self, leader: usize) -> Vec<SocketAddr> {
        let servers = self.servers.iter().enumerate();
        servers
            .filter(|(at, _)| *at != leader)
            .map(|(_, server)| server.http.address)
            .collect()
    }
}

/// Writes until it succeeds, and returns the time since `begun`.
fn first_write(address: SocketAddr, begun: Instant) -> Duration {
    wait::until("a write to succeed", LONG, || {
        let mut connection = Connection::open(address).ok()?;
        let reply = connection.request("PUT", "/v1/kv/gap", b"x").ok()?;
        (reply.status == 200).then(|| begun.elapsed())
    })
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn clients_see_one_history_when_leaders_die_hang_or_are_cut_off() {
    let rounds: Option<u64> = std::env::var(ROUNDS_VARIABLE)
        .ok()
        .map(|text| text.parse().expect("a number of rounds"));
    let clients = if rounds.is_some() { 32 } else { 6 };
    let seed = callboard_tests::seed::seed();
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut stage = Stage::open(folder.path());
    let faults = [Fault::Dead, Fault::Hung, Fault::CutOff];
    let mut gaps: BTreeMap<Fault, Vec<Duration>> = BTreeMap::new();
    let mut operations = 0;
    for round in 0..rounds.unwrap_or(faults.len() as u64) {
        let fault = faults[usize::try_from(round).expect("the number is small") % faults.len()];
        let keys = Histories::new();
        let locks = Histories::new();
        let sessions: Mutex<BTreeMap<String, u64>> = Mutex::default();
        let addresses: Mutex<Vec<SocketAddr>> =
            Mutex::new(stage.servers.iter().map(|one| one.http.address).collect());
        let stop = Stop::default();
        thread::scope(|scope| {
            let _running = stop.guard();
            for client in 0..clients {
                let keys = &keys;
                let locks = &locks;
                let sessions = &sessions;
                let addresses = &addresses;
                let stop = &stop;
                scope.spawn(move || {
                    let mut dice = fastrand::Rng::with_seed(seed ^ (round << 8) ^ client);
                    while !stop.is_set() {
                        let address = dice
                            .choice(&*addresses.lock().expect("no thread panics while holding it"))
                            .copied();
                        let Some(Ok(mut connection)) = address.map(Connection::open) else {
                            thread::sleep(RECONNECT_PAUSE);
                            continue;
                        };
                        let first = round * KEYS;
                        let mut step = || match client % 2 {
                            0 => key_step(keys, first, &mut connection, &mut dice),
                            _ => lock_step(locks, sessions, first, &mut connection, &mut dice),
                        };
                        while !stop.is_set() && step().is_ok() {}
                    }
                });
            }
            let leader = stage.settled();
            let leader = if fault == Fault::CutOff { 0 } else { leader };
            let measured = stage.fail(fault);
            println!("round {round}: leader {fault:?}, writes interrupted for {measured:?}");
            gaps.entry(fault).or_default().extend(measured);
            stage.heal(fault, leader);
            *addresses.lock().expect("no thread panics while holding it") =
                stage.servers.iter().map(|one| one.http.address).collect();
            stage.settled();
        });
        operations += keys.check::<Register>(seed, &register::State::default());
        operations += locks.check::<Lock>(seed, &lock::State::default());
    }
    for (fault, mut gaps) in gaps {
        gaps.sort_unstable();
        let at = |share: f64| gaps[((gaps.len() - 1) as f64 * share).round() as usize];
        println!(
            "figure: leader {fault:?}: writes interrupted for p50 {:?}, p99 {:?}, at most {:?}, \
             of {} measurements",
            at(0.5),
            at(0.99),
            at(1.0),
            gaps.len()
        );
        assert!(
            at(1.0) < GAP_MAX,
            "seed {seed}, leader {fault:?}: writes were interrupted for {:?}",
            at(1.0)
        );
    }
    println!(
        "figure: {operations} operations of {clients} clients under failures of the leader, every \
         history linearizable"
    );
}
