//! Tests of `bounded`: bounds are kept and reported, and the running totals are exact.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::balance::{Balancer, PickGuard, Policy};
use crate::endpoint::{Clock, Ejection, Endpoint, Load};
use crate::snapshot::Snapshot;

fn balancer(policy: Policy, rows: impl IntoIterator<Item = Endpoint>) -> (Clock, Balancer) {
    let clock = Clock::manual();
    let snapshot = Snapshot::empty_with("web", Ejection::default(), clock.clone()).next(rows, 1);
    (clock, Balancer::with_seed(policy, Arc::new(snapshot), 1))
}

fn rows(len: usize) -> impl Iterator<Item = Endpoint> {
    (0..len)
        .map(|n| Endpoint::new(&format!("{n:03}"), &format!("10.0.0.{n}"), 80).in_slot(n as u32))
}

fn in_flight(balancer: &Balancer) -> Vec<u64> {
    balancer
        .snapshot()
        .members()
        .iter()
        .map(|member| member.stats().in_flight())
        .collect()
}

fn hashes() -> Vec<Policy> {
    vec![
        Policy::DX_HASH,
        Policy::RING_HASH,
        Policy::ENVOY_RING,
        Policy::Maglev,
        Policy::Rendezvous,
    ]
}

#[test]
fn no_endpoint_has_more_than_the_bound() {
    for policy in hashes() {
        let (_clock, balancer) = balancer(policy.bounded(125), rows(20));
        // Half of all calls have one key.
        let key = |n: u64| if n.is_multiple_of(2) { 0 } else { n };
        let mut held: Vec<PickGuard> = (0..1000)
            .map(|n| {
                balancer
                    .pick(&PickRequest::hash(hash::mix(key(n))))
                    .unwrap()
            })
            .collect();
        let most = |balancer: &Balancer| in_flight(balancer).into_iter().max().unwrap();
        assert!(
            most(&balancer) <= 63,
            "{:?}: {:?}",
            balancer.policy(),
            in_flight(&balancer)
        );
        // As calls end, the bound comes down with the total.
        for n in 0..20_000 {
            drop(held.swap_remove((hash::mix(n) % held.len() as u64) as usize));
            if !n.is_multiple_of(25) || held.len() < 200 {
                held.push(
                    balancer
                        .pick(&PickRequest::hash(hash::mix(key(n))))
                        .unwrap(),
                );
            }
        }
        let mean = held.len() as f64 / 20.0;
        assert!(
            most(&balancer) as f64 <= (mean * 1.25).ceil() * 1.1,
            "{mean}: {:?}",
            in_flight(&balancer)
        );
    }
}

#[test]
fn a_key_stays_at_home_while_there_is_room_and_comes_back() {
    let (_clock, bounded) = balancer(Policy::DX_HASH.bounded(200), rows(10));
    let (_clock, plain) = balancer(Policy::DX_HASH, rows(10));
    let who = |balancer: &Balancer, n| balancer.pick(&PickRequest::hash(hash::mix(n))).unwrap();
    let home = |n| who(&plain, n).endpoint().id().to_owned();
    assert!(
        (0..500).all(|n| who(&bounded, n).endpoint().id() == home(n)),
        "one call at a time is within every bound"
    );
    let held: Vec<PickGuard> = (0..100).map(|_| who(&bounded, 7)).collect();
    let at_home = held
        .iter()
        .filter(|picked| picked.endpoint().id() == home(7))
        .count();
    assert_eq!(at_home, 20, "twice the fair share");
    drop(held);
    assert_eq!(who(&bounded, 7).endpoint().id(), home(7));
}

#[test]
fn a_server_that_reports_more_is_full_for_this_client_too() {
    let (clock, balancer) = balancer(Policy::DX_HASH.bounded(125), rows(10));
    let home = || {
        balancer
            .pick(&PickRequest::hash(7))
            .unwrap()
            .endpoint()
            .id()
            .to_owned()
    };
    let first = home();
    let snapshot = balancer.snapshot();
    let stats = snapshot.find(&first, "").unwrap().stats();
    stats.note_report(
        Load {
            in_flight: 100,
            latency: 1000,
        },
        clock.exact(),
    );
    assert_ne!(home(), first);
    clock.advance(Duration::from_millis(1001));
    assert_eq!(home(), first, "an old report does not count");
}

#[test]
fn the_bound_follows_from_what_servers_report() {
    let weighted = rows(4)
        .zip([1, 1, 2, 4])
        .map(|(row, weight)| row.weighted(weight, 1));
    let (clock, balancer) = balancer(Policy::DX_HASH.bounded(125), weighted);
    let told = || {
        // Each pick visits one more endpoint.
        for n in 0..3 * 4 {
            drop(balancer.pick(&PickRequest::hash(hash::mix(n))).unwrap());
        }
        let snapshot = balancer.snapshot();
        let members = snapshot.members().iter().cloned();
        members
            .map(|member| balancer.bound_of(&balancer.hold(member)))
            .collect::<Vec<_>>()
    };
    assert_eq!(told(), [None; 4], "no server has reported");
    let snapshot = balancer.snapshot();
    let report = |id: &str, in_flight| {
        let stats = snapshot.find(id, "").unwrap().stats();
        stats.note_report(
            Load {
                in_flight,
                latency: 1000,
            },
            clock.exact(),
        );
    };
    report("002", 20);
    assert_eq!(
        told(),
        [None; 4],
        "a quarter of the weight is too little to go by"
    );
    report("000", 9);
    report("001", 11);
    // 40 in flight on half of the weight: 80 in all, and the call itself.
    assert_eq!(told(), [13, 13, 26, 51].map(Some));
    report("003", 60);
    assert_eq!(told(), [16, 16, 32, 64].map(Some));
    clock.advance(Duration::from_millis(9_000));
    assert_eq!(
        told(),
        [16, 16, 32, 64].map(Some),
        "the total is slower to change than its parts"
    );
    clock.advance(Duration::from_millis(1_001));
    assert_eq!(told(), [None; 4]);
}

#[test]
fn a_policy_without_a_bound_reports_none() {
    let (clock, balancer) = balancer(Policy::DX_HASH, rows(1));
    let picked = balancer.pick(&PickRequest::hash(1)).unwrap();
    picked.stats().note_report(
        Load {
            in_flight: 5,
            latency: 1000,
        },
        clock.exact(),
    );
    assert_eq!(balancer.bound_of(&picked), None);
}

#[test]
fn shares_follow_weights() {
    let rows = rows(4)
        .zip([1, 1, 2, 4])
        .map(|(row, weight)| row.weighted(weight, 1));
    let (_clock, balancer) = balancer(Policy::DX_HASH.bounded(100), rows);
    let _held: Vec<PickGuard> = (0..800)
        .map(|n| balancer.pick(&PickRequest::hash(hash::mix(n % 3))).unwrap())
        .collect();
    let got = in_flight(&balancer);
    assert!(
        got.iter()
            .zip([100, 100, 200, 400])
            .all(|(got, due)| got.abs_diff(due) <= due / 8),
        "{got:?}"
    );
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Begin(usize),
    Report(usize, u32),
    Look(usize),
}

fn event() -> impl Strategy<Value = Event> {
    let position = || 0usize..20;
    prop_oneof![
        position().prop_map(Event::Begin),
        (position(), 0u32..50).prop_map(|(at, load)| Event::Report(at, load)),
        position().prop_map(Event::Look),
    ]
}

proptest! {
    /// The running sums match the counted loads, and equal those of a new picker once every
    /// endpoint was visited.
    #[test]
    fn running_totals_equal_a_new_count(
        weights in proptest::collection::vec(0u32..3, 1..20),
        events in proptest::collection::vec(event(), 1..40),
    ) {
        let clock = Clock::manual();
        let rows = rows(weights.len()).zip(&weights).map(|(row, weight)| row.weighted(*weight, 1));
        let snapshot = Snapshot::empty_with("web", Ejection::default(), clock.clone()).next(rows, 1);
        let set = EndpointSet::whole(Arc::new(snapshot));
        let build = || Bounded::new(&set, Box::new(super::super::random::Draw::Uniform), 125);
        let bounded = build();
        let look = |at: usize| {
            let (_, correction) = bounded.recount(&set, at, clock.coarse());
            if let Some(correction) = correction && set.weight_at(at) > 0 {
                bounded.correct(correction);
            }
        };
        for event in events {
            match event {
                Event::Begin(at) => {
                    if let Some(load) = set.load(at) {
                        load.begin();
                    }
                }
                Event::Report(at, in_flight) => {
                    if let Some(stats) = set.stats(at) {
                        stats.note_report(Load { in_flight, latency: 1000 }, clock.exact());
                    }
                }
                Event::Look(at) => look(at),
            }
        }
        for at in 0..weights.len() {
            look(at);
        }
        prop_assert_eq!(bounded.totals(), build().totals());
    }
}
