//! Which keys move when the instances of a service or their weights change, under every hash
//! policy, and that none moves with an upgrade.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard::balance::{Balancer, Endpoint, EndpointKey, Health, PickRequest, Policy, hash};
use callboard::watch::Snapshot;
use proptest::prelude::*;

/// The weight of each instance, by its number.
type Weights = BTreeMap<u32, u32>;

/// Control nodes assign slots, and Consul does not.
#[derive(Clone, Copy, Debug)]
enum Slots {
    Every(u32),
    None,
}

fn row(number: u32, slots: Slots) -> Endpoint {
    let host = format!("10.1.0.{number}");
    let row = Endpoint::new(&format!("cache-{number}"), &host, 6379).on_node("n1");
    match slots {
        Slots::Every(stride) => row.in_slot(number * stride),
        Slots::None => row,
    }
}

fn balancer(policy: &Policy, rows: impl IntoIterator<Item = Endpoint>) -> Balancer {
    let snapshot = Snapshot::empty("cache").next(rows, 1);
    Balancer::with_seed(policy.clone(), Arc::new(snapshot), 1)
}

fn weighted(policy: &Policy, slots: Slots, weights: &Weights) -> Balancer {
    let rows = weights
        .iter()
        .map(|(number, weight)| row(*number, slots).weighted(*weight, 1));
    balancer(policy, rows)
}

/// Returns the number of the instance of `key-0`, `key-1` and so on.
fn owners(balancer: &Balancer, keys: u32, tried: &[EndpointKey]) -> Vec<u32> {
    let mut owners = Vec::new();
    for key in 0..keys {
        let request = PickRequest::key(format!("key-{key}").as_bytes()).without(tried);
        let number = balancer.choose(&request, |member| {
            member.endpoint().id()["cache-".len()..].parse().unwrap()
        });
        owners.push(number.unwrap());
    }
    owners
}

/// Counts the keys that move between two instances that have not changed.
fn needless_moves(policy: &Policy, slots: Slots, before: &Weights, after: &Weights) -> usize {
    let is_unchanged = |number: &u32| before.get(number) == after.get(number);
    let old = owners(&weighted(policy, slots, before), 300, &[]);
    let new = owners(&weighted(policy, slots, after), 300, &[]);
    old.iter()
        .zip(&new)
        .filter(|(old, new)| old != new && is_unchanged(old) && is_unchanged(new))
        .count()
}

fn weight() -> impl Strategy<Value = u32> {
    prop_oneof![4 => Just(1u32), 3 => 1u32..5, 1 => 5u32..40]
}

/// New weights for a few instances, of which some join. The weight 0 removes one.
fn changes() -> impl Strategy<Value = Weights> {
    let number = prop_oneof![3 => 1u32..20, 1 => 20u32..70];
    proptest::collection::btree_map(number, prop_oneof![1 => Just(0), 3 => weight()], 1..4)
}

fn changed(before: &Weights, changes: &Weights) -> Weights {
    let mut after = before.clone();
    after.extend(changes);
    after.retain(|_, weight| *weight > 0);
    after
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Maglev and Envoy's ring are left out: they agree with Envoy, which moves other keys too.
    #[test]
    fn no_key_moves_between_two_unchanged_instances(
        weights in proptest::collection::vec(weight(), 1..20),
        changes in changes(),
    ) {
        let before: Weights = (0..).zip(weights).collect();
        let after = changed(&before, &changes);
        for (policy, slots) in [
            (Policy::DX_HASH, Slots::Every(1)),
            (Policy::DX_HASH.bounded(125), Slots::Every(1)),
            (Policy::DX_HASH, Slots::None),
            (Policy::Rendezvous, Slots::None),
            (Policy::RingHash { points: 20 }, Slots::None),
        ] {
            let moves = needless_moves(&policy, slots, &before, &after);
            prop_assert_eq!(moves, 0, "{:?}, {:?}", policy, slots);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    /// Without slots, a service of more than 32 instances is hashed on a ring.
    #[test]
    fn no_key_moves_between_two_unchanged_instances_of_a_large_service(
        weights in proptest::collection::vec(weight(), 36..66),
        changes in changes(),
    ) {
        let before: Weights = (0..).zip(weights).collect();
        let after = changed(&before, &changes);
        for slots in [Slots::Every(1), Slots::Every(3), Slots::None] {
            let moves = needless_moves(&Policy::DX_HASH, slots, &before, &after);
            prop_assert_eq!(moves, 0, "{:?}", slots);
        }
    }
}

#[test]
fn the_policies_of_envoy_move_other_keys_too_but_a_minority() {
    let before: Weights = (0..10).map(|number| (number, 1)).collect();
    for policy in [Policy::Maglev, Policy::ENVOY_RING] {
        for change in [(3, 2), (3, 0), (10, 1)] {
            let after = changed(&before, &Weights::from([change]));
            let moves = needless_moves(&policy, Slots::None, &before, &after);
            assert!(moves < 60, "{policy:?}, {change:?}: {moves} of 300");
        }
    }
}

#[test]
fn a_doubled_weight_among_ten_moves_the_eight_percent_that_it_needs() {
    let before: Weights = (0..10).map(|number| (number, 1)).collect();
    let after = changed(&before, &Weights::from([(3, 2)]));
    let [old, new] = [before, after].map(|weights| {
        let balancer = weighted(&Policy::DX_HASH, Slots::Every(1), &weights);
        owners(&balancer, 10_000, &[])
    });

    let moved: Vec<_> = old.iter().zip(new).filter(|(a, b)| *a != b).collect();
    assert!(moved.iter().all(|(_, new)| *new == 3));
    assert!((720..920).contains(&moved.len()), "{}", moved.len());
}

#[test]
fn a_warning_moves_keys_only_away_from_its_instance() {
    for (len, slots) in [(10, Slots::Every(1)), (10, Slots::None), (40, Slots::None)] {
        let [passing, warning] = [Health::Passing, Health::Warning].map(|health| {
            let rows = (0..len).map(|number| match number {
                0 => row(number, slots).weighted(30, 1).with_health(health),
                _ => row(number, slots).weighted(10, 1),
            });
            owners(&balancer(&Policy::DX_HASH, rows), 2_000, &[])
        });

        assert_ne!(passing, warning);
        let mut both = passing.iter().zip(&warning);
        assert!(both.all(|(old, new)| old == new || *old == 0), "{slots:?}");
    }
}

#[test]
fn shares_follow_unequal_weights() {
    const KEYS: u32 = 20_000;
    for (len, slots) in [
        (2, Slots::Every(1)),
        (12, Slots::Every(2)),
        (40, Slots::None),
    ] {
        for heavy in [2, 10, 100] {
            let weights = (0..len).map(|number| (number, [1, heavy][number as usize % 2]));
            let balancer = weighted(&Policy::DX_HASH, slots, &weights.collect());
            let owners = owners(&balancer, KEYS, &[]);

            let light = owners.iter().filter(|number| *number % 2 == 0).count() as f64;
            let due = f64::from(KEYS) / f64::from(1 + heavy);
            // Chance in the keys, and in the points of a ring.
            let tolerance = 3.0 * due.sqrt() + 0.03 * due;
            assert!(
                (light - due).abs() < tolerance,
                "{len}, {slots:?}, {heavy}: {light} for {due}"
            );
        }
    }
}

#[test]
fn a_retry_goes_where_the_key_would_be_without_the_instance() {
    for (len, slots) in [(5, Slots::Every(1)), (40, Slots::None)] {
        let mut weights: Weights = (0..len).map(|number| (number, 1 + number % 3)).collect();
        weights.insert(0, 65_535);
        let all = weighted(&Policy::DX_HASH, slots, &weights);
        let heaviest = all.snapshot().find("cache-0", "n1").unwrap().stats().key();

        weights.remove(&0);
        let rest = weighted(&Policy::DX_HASH, slots, &weights);
        assert_eq!(owners(&all, 100, &[heaviest]), owners(&rest, 100, &[]));
    }
}

/// Callers of different builds run side by side, and must agree on the owner of every key.
#[test]
fn with_default_weights_every_key_keeps_its_recorded_owner() {
    let bounded = Policy::DX_HASH.bounded(125);
    for (policy, len, slots, digest) in [
        (Policy::DX_HASH, 10, Slots::Every(1), 0x7f95_5567_7604_0e53),
        (Policy::DX_HASH, 100, Slots::Every(3), 0xb40e_e38b_4567_849e),
        (Policy::DX_HASH, 5, Slots::Every(300), 0x0258_843a_5df5_fabb),
        (Policy::DX_HASH, 32, Slots::None, 0x23e1_1706_c265_7d4b),
        (Policy::DX_HASH, 33, Slots::None, 0x58e5_53d6_90a6_7ef3),
        // At these sizes, rounding gives instances one more point on the ring.
        (Policy::DX_HASH, 105, Slots::None, 0x3cd7_b298_a7f6_a4aa),
        (Policy::DX_HASH, 249, Slots::None, 0xa193_8135_9bae_fa66),
        (bounded, 10, Slots::Every(1), 0x7f95_5567_7604_0e53),
        (Policy::Rendezvous, 10, Slots::None, 0x65ce_cb38_304f_f736),
        (Policy::RING_HASH, 10, Slots::None, 0xc53b_dd1c_623b_db82),
        (Policy::ENVOY_RING, 10, Slots::None, 0x9ded_5216_387a_ad8f),
        (Policy::Maglev, 10, Slots::None, 0x27e4_3491_624e_5803),
    ] {
        let balancer = balancer(&policy, (0..len).map(|number| row(number, slots)));
        let ids: Vec<String> = owners(&balancer, 2_000, &[])
            .iter()
            .map(|number| format!("cache-{number}"))
            .collect();
        let found = hash::key(ids.join(" ").as_bytes());
        assert_eq!(found, digest, "{policy:?}, {len}, {slots:?}");
    }
}
