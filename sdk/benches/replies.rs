//! What a pick by probe results costs, and what a result costs: `cargo bench -p callboard --bench
//! replies`.
//!
//! The pool is filled between blocks of picks, outside the measured time, as a prober fills it
//! beside the calls. Each block uses half of what the pool allows, so that every pick finds
//! results. "3 + pick" is a pick together with the three results that arrive per call as long as
//! there are enough of them. "threads" is a pick by several threads at once, beside one atomic
//! counter that they share. Medians of rounds, in CPU time of the thread.

#![allow(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;

use callboard::balance::{Balancer, Endpoint, Load, PickRequest, Policy};
use callboard::internal::SnapshotExt as _;
use callboard::watch::Snapshot;
use rustix::time::{ClockId, clock_gettime};

const ROUNDS: usize = 2000;
const BLOCK: u64 = 400;
const THREADS: usize = 8;

fn main() {
    println!(
        "{:>8} {:>9} {:>10} {:>10}",
        "n", "pick ns", "result ns", "3 + pick"
    );
    for size in [10, 1000, 100_000] {
        let balancer = balancer(size);
        let mut picks = Vec::new();
        let mut results = Vec::new();
        let mut calls = Vec::new();
        for round in 0..ROUNDS {
            results.push(fill(&balancer, round));
            picks.push(per(BLOCK, || block(&balancer)));
        }
        for round in 0..ROUNDS {
            calls.push(per(BLOCK, || call(&balancer, round)));
        }
        println!(
            "{size:>8} {:>9.1} {:>10.1} {:>10.1}",
            median(&mut picks),
            median(&mut results),
            median(&mut calls)
        );
    }
    let balancer = balancer(1000);
    let counter = AtomicU64::new(0);
    let picks = together(|| {
        let mut times: Vec<f64> = (0..ROUNDS)
            .map(|round| {
                fill(&balancer, round);
                per(BLOCK, || block(&balancer))
            })
            .collect();
        median(&mut times)
    });
    let counts = together(|| {
        let mut times: Vec<f64> = (0..ROUNDS)
            .map(|_| {
                per(BLOCK, || {
                    for _ in 0..BLOCK {
                        black_box(&counter).fetch_add(1, Relaxed);
                    }
                })
            })
            .collect();
        median(&mut times)
    });
    println!("{THREADS} threads: pick {picks:.1} ns, an atomic counter {counts:.1} ns");
}

fn balancer(size: usize) -> Balancer {
    let rows = (0..size).map(|n| {
        let host = format!("10.{}.{}.{}", n >> 16, (n >> 8) & 255, n & 255);
        Endpoint::new(&format!("web-{n:06}"), &host, 8080).probed_on(4000)
    });
    Balancer::new(
        Policy::PREQUAL,
        Arc::new(Snapshot::empty("web").next(rows, 1)),
    )
}

/// Fills the pool with results of endpoints all over the set; returns nanoseconds per result.
fn fill(balancer: &Balancer, round: usize) -> f64 {
    let snapshot = balancer.snapshot();
    let size = snapshot.members().len();
    let now = snapshot.ejections().clock().exact();
    per(16, || {
        for nth in 0..16 {
            note(
                &snapshot,
                (round * 7919 + nth * size / 16) % size,
                nth as u32,
                now,
            );
        }
    })
}

fn note(snapshot: &Snapshot, position: usize, nth: u32, now: u64) {
    let load = Load {
        in_flight: nth,
        latency: 1_000 * (nth + 1),
    };
    if let Some(stats) = snapshot.stats(position) {
        snapshot.probe_pool().note(position, stats, load, now);
    }
}

fn block(balancer: &Balancer) {
    for _ in 0..BLOCK {
        let _ = black_box(balancer.choose(&PickRequest::any(), |member| {
            std::ptr::from_ref(member) as usize
        }));
    }
}

/// Makes as many calls as a block has, with three results each.
fn call(balancer: &Balancer, round: usize) {
    let snapshot = balancer.snapshot();
    let size = snapshot.members().len();
    let now = snapshot.ejections().clock().exact();
    for number in 0..BLOCK as usize {
        for nth in 0..3 {
            note(
                &snapshot,
                (round * 7919 + (number * 3 + nth) * 31) % size,
                (number * 7 + nth) as u32 % 16,
                now,
            );
        }
        let _ = black_box(balancer.choose(&PickRequest::any(), |member| {
            std::ptr::from_ref(member) as usize
        }));
    }
}

/// The mean over threads that all run `measure` at once.
fn together(measure: impl Fn() -> f64 + Sync) -> f64 {
    let sum: f64 = thread::scope(|scope| {
        let running: Vec<_> = (0..THREADS).map(|_| scope.spawn(&measure)).collect();
        running
            .into_iter()
            .map(|thread| thread.join().unwrap_or(f64::NAN))
            .sum()
    });
    sum / THREADS as f64
}

fn per(count: u64, run: impl FnOnce()) -> f64 {
    let began = busy();
    run();
    (busy() - began) / count as f64
}

/// Nanoseconds this thread has had a processor.
fn busy() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 * 1e9 + time.tv_nsec as f64
}

fn median(rounds: &mut [f64]) -> f64 {
    rounds.sort_by(f64::total_cmp);
    rounds[rounds.len() / 2]
}
