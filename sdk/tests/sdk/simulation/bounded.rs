//! Bounded load: no server has more requests in flight, from all clients together, than the
//! configured factor allows.
//!
//! Fifty clients call a hundred servers with keys of a Zipf distribution. Each client is a real
//! balancer, which knows its own calls and the load reports in its responses. A server accepts a
//! request if its exact count is within the bound that the client sends, by the rule of the SDK's
//! server layer ([`admits`]); otherwise the client tries the next server, as the SDK's calls do.
//! The result is the highest number of requests in flight on a server, relative to the
//! mean, sampled every few milliseconds.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;
use std::time::Duration;

use callboard::balance::{
    Balancer, Clock, Ejection, Endpoint, EndpointKey, Load, Outcome, PickGuard, PickRequest, Policy,
};
use callboard::internal::BalancerExt as _;
use callboard::internal::load::admits;
use callboard::watch::Snapshot;
use fastrand::Rng;

use crate::simulation::world::exponential;

const SEED: u64 = 20_240_416;
const CLIENTS: usize = 50;
const SERVERS: usize = 100;
const KEYS: usize = 10_000;
/// The mean duration of a request in microseconds; arrivals are spaced so that 20 are in flight per
/// server.
const WORK: f64 = 100_000.0;
const GAP: f64 = 50.0;
/// The number of requests, and how many of them are a warm-up without samples.
const REQUESTS: usize = 60_000;
const WARM_UP: usize = 20_000;
/// The number of requests between two samples.
const LOOK: usize = 100;
/// The maximum number of refusals of one call; then the least loaded of these servers must accept
/// it, as in the SDK.
const REFUSALS_MAX: usize = 6;
/// The required ratio: the factor 1.25 plus 10 % for information that arrives late.
const RATIO_MAX: f64 = 1.25 * 1.10;

struct Fleet {
    /// Whether clients send the bound to the servers.
    sends_bound: bool,
    refusals: usize,
    /// Calls that a server had to accept beyond its bound.
    forced: usize,
    clock: Clock,
    clients: Vec<Balancer>,
    in_flight: Vec<u32>,
    running: Vec<Option<(PickGuard, usize, usize)>>,
    events: BinaryHeap<Reverse<(u64, usize)>>,
    now: u64,
}

impl Fleet {
    fn new(policy: &Policy, sends_bound: bool) -> Self {
        fastrand::seed(SEED);
        let clock = Clock::manual();
        let rows: Vec<Endpoint> = (0..SERVERS)
            .map(|n| {
                Endpoint::new(&format!("web-{n:03}"), "10.0.0.1", 80)
                    .in_slot(n as u32)
                    .probed_on(4000)
            })
            .collect();
        let clients = (0..CLIENTS)
            .map(|_| {
                let empty = Snapshot::empty_with("web", Ejection::default(), clock.clone());
                Balancer::with_seed(
                    policy.clone(),
                    Arc::new(empty.next(rows.clone(), 1)),
                    fastrand::u64(..),
                )
            })
            .collect();
        let running = Vec::new();
        let events = BinaryHeap::new();
        Self {
            sends_bound,
            refusals: 0,
            forced: 0,
            clock,
            clients,
            in_flight: vec![0; SERVERS],
            running,
            events,
            now: 0,
        }
    }

    /// Processes all events until `then`.
    fn advance_to(&mut self, then: u64) {
        while let Some(Reverse((at, number))) = self
            .events
            .peek()
            .copied()
            .filter(|Reverse((at, _))| *at <= then)
        {
            self.events.pop();
            self.clock.advance(Duration::from_micros(at - self.now));
            self.now = at;
            self.finish(number);
        }
        self.clock.advance(Duration::from_micros(then - self.now));
        self.now = then;
    }

    fn call(&mut self, client: usize, key: u64, work: f64) {
        let (picked, server) = self.place(client, key);
        self.in_flight[server] += 1;
        self.running.push(Some((picked, client, server)));
        self.events.push(Reverse((
            self.now + work.round() as u64,
            self.running.len() - 1,
        )));
    }

    /// Tries servers until one accepts the call.
    fn place(&mut self, client: usize, key: u64) -> (PickGuard, usize) {
        let key = key.to_le_bytes();
        let mut tried: Vec<EndpointKey> = Vec::new();
        let mut least: Option<(PickGuard, usize)> = None;
        while tried.len() < REFUSALS_MAX {
            let balancer = &self.clients[client];
            let picked = balancer
                .pick(&PickRequest::key(&key).without(&tried))
                .expect("a server is available");
            let server: usize = picked.endpoint().id()["web-".len()..]
                .parse()
                .expect("ids end with a number");
            let in_flight = self.in_flight[server];
            let bound = balancer.bound_of(&picked).filter(|_| self.sends_bound);
            if bound.is_none_or(|bound| admits(in_flight, bound)) {
                if let Some((refused, _)) = least {
                    refused.release();
                }
                return (picked, server);
            }
            self.refusals += 1;
            balancer.note_load(
                &picked,
                Load {
                    in_flight,
                    latency: WORK as u32,
                },
            );
            tried.push(picked.key());
            let released = match least {
                Some((_, known)) if self.in_flight[known] <= in_flight => Some(picked),
                _ => least.replace((picked, server)).map(|(before, _)| before),
            };
            released.into_iter().for_each(PickGuard::release);
        }
        self.forced += 1;
        least.expect("at least one server refused")
    }

    fn finish(&mut self, number: usize) {
        let Some((mut picked, client, server)) = self.running[number].take() else {
            return;
        };
        self.in_flight[server] -= 1;
        picked.record(Outcome::Success);
        let load = Load {
            in_flight: self.in_flight[server],
            latency: WORK as u32,
        };
        self.clients[client].note_load(&picked, load);
    }

    fn ratio(&self) -> f64 {
        let most = self.in_flight.iter().max().copied().unwrap_or(0);
        f64::from(most) * SERVERS as f64 / f64::from(self.in_flight.iter().sum::<u32>().max(1))
    }
}

/// The results of a run.
struct Figures {
    /// The ratio of the highest to the mean number in flight: its mean over time, and its 99th
    /// percentile.
    mean: f64,
    p99: f64,
    /// The mean number in flight per server.
    in_flight: f64,
    /// Refusals per call, and the share of calls accepted beyond a bound.
    refusals: f64,
    forced: f64,
}

fn run(policy: &Policy, sends_bound: bool) -> Figures {
    let mut fleet = Fleet::new(policy, sends_bound);
    let mut random = Rng::with_seed(SEED);
    let mut sum = 0.0;
    let zipf: Vec<f64> = (1..=KEYS)
        .map(|rank| {
            sum += 1.0 / rank as f64;
            sum
        })
        .collect();
    let mut ratios = Vec::new();
    let mut in_flight = 0;
    for number in 0..REQUESTS {
        let then = fleet.now + exponential(&mut random, GAP).round() as u64;
        fleet.advance_to(then);
        let draw = random.f64() * sum;
        let key = zipf.partition_point(|end| *end < draw) as u64;
        let client = random.usize(..CLIENTS);
        let work = exponential(&mut random, WORK);
        if number == WARM_UP {
            fleet.refusals = 0;
            fleet.forced = 0;
        }
        fleet.call(client, key, work);
        if number >= WARM_UP && number % LOOK == 0 {
            ratios.push(fleet.ratio());
            in_flight += fleet.in_flight.iter().sum::<u32>();
        }
    }
    ratios.sort_unstable_by(f64::total_cmp);
    let looks = ratios.len() as f64;
    let calls = (REQUESTS - WARM_UP) as f64;
    Figures {
        mean: ratios.iter().sum::<f64>() / looks,
        p99: ratios[ratios.len() * 99 / 100],
        in_flight: f64::from(in_flight) / looks / SERVERS as f64,
        refusals: fleet.refusals as f64 / calls,
        forced: fleet.forced as f64 / calls,
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn the_load_of_a_fleet_is_bounded_if_servers_enforce_the_bound() {
    println!(
        "highest to mean number in flight, {CLIENTS} clients, {SERVERS} servers, Zipf(1.0) keys, \
         seed {SEED}"
    );
    println!(
        "{:<40}{:>8}{:>8}{:>12}{:>12}{:>10}",
        "", "mean", "p99", "in flight", "refusals", "forced"
    );
    let show = |name: &str, policy: &Policy, sends_bound: bool| {
        let Figures {
            mean,
            p99,
            in_flight,
            refusals,
            forced,
        } = run(policy, sends_bound);
        println!("{name:<40}{mean:>8.2}{p99:>8.2}{in_flight:>12.1}{refusals:>12.3}{forced:>10.4}");
        mean
    };
    let bounded = Policy::DX_HASH.bounded(125);
    let without = show("without a bound", &Policy::DX_HASH, false);
    let reports = show("bounded by 1.25, load reports only", &bounded, false);
    let told = show("bounded by 1.25, enforced by servers", &bounded, true);
    println!(
        "figure: bounded_fleet_max_to_mean {told:.3} (at most {RATIO_MAX:.3}), load reports only \
         {reports:.3}"
    );
    assert!(told <= RATIO_MAX, "{told}");
    // A load report is as old as the client's last response from that server. Reports alone reduce
    // the ratio, but do not keep it within the factor.
    assert!(
        reports * 4.0 < without && reports > RATIO_MAX,
        "{reports} of {without}"
    );
}
