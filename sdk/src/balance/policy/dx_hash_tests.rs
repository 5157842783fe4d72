//! Tests of `dx_hash`: golden owners and shares. `tests/sdk/moved_keys.rs` shows which keys a
//! change moves.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::dx_slots::SLOTS_MAX;
use super::*;
use crate::endpoint::Endpoint;
use crate::snapshot::Snapshot;

/// Slots and weights; ids count backwards, since neither ids nor positions may matter.
fn set(rows: &BTreeMap<u32, u32>) -> EndpointSet {
    let row = |(slot, weight): (&u32, &u32)| {
        Endpoint::new(&format!("{:08}", u32::MAX - slot), "10.0.0.1", 80)
            .in_slot(*slot)
            .weighted(*weight, 1)
    };
    EndpointSet::whole(Arc::new(
        Snapshot::empty("web").next(rows.iter().map(row), 1),
    ))
}

fn owners(rows: &BTreeMap<u32, u32>, keys: u64) -> Vec<u32> {
    let set = set(rows);
    let dx = DxHash::new(&set).unwrap();
    let slot = |key| {
        set.snapshot()
            .slot(dx.owner(hash::mix(key), |_| true).unwrap())
            .unwrap()
    };
    (0..keys).map(slot).collect()
}

fn even(slots: impl IntoIterator<Item = u32>) -> BTreeMap<u32, u32> {
    slots.into_iter().map(|slot| (slot, 1)).collect()
}

// From a second implementation, in another language, of the layout above.
#[test]
fn golden_owners() {
    let text = |rows: &BTreeMap<u32, u32>| {
        let owners: Vec<String> = owners(rows, 24).iter().map(u32::to_string).collect();
        owners.join(" ")
    };
    assert_eq!(
        text(&even(0..10)),
        "6 1 9 1 2 5 6 5 7 8 5 6 0 6 3 8 3 6 4 0 2 5 7 8"
    );
    assert_eq!(
        text(&even([3, 700, 65_537])),
        "3 700 65537 65537 700 65537 3 700 65537 65537 3 700 3 65537 3 3 3 3 700 65537 3 65537 \
         700 700"
    );
    assert_eq!(text(&even([900_000])), "900000 ".repeat(24).trim());
    assert_eq!(text(&even([900_000, 900_001, 900_002])), RENDEZVOUS);
}

const RENDEZVOUS: &str = "900001 900000 900000 900002 900000 900000 900002 900002 900002 900002 \
                          900002 900002 900000 900002 900000 900001 900000 900002 900001 900002 \
                          900000 900001 900000 900001";

#[test]
fn endpoints_without_slots_of_their_own_are_refused() {
    let build = |slots: &[Option<u32>]| {
        let rows = slots.iter().enumerate().map(|(n, slot)| {
            let row = Endpoint::new(&format!("{n}"), "10.0.0.1", 80);
            slot.map_or(row.clone(), |slot| row.in_slot(slot))
        });
        DxHash::new(&EndpointSet::whole(Arc::new(
            Snapshot::empty("web").next(rows, 1),
        )))
    };
    assert!(build(&[Some(0), Some(7)]).is_some());
    assert!(build(&[Some(0), None]).is_none());
    assert!(build(&[Some(4), Some(4)]).is_none());
    assert!(build(&[Some(SLOTS_MAX)]).is_none());
}

#[test]
fn shares_follow_weights() {
    for rows in [
        even((0..50).map(|n| n * 3)),
        (0..40).map(|n| (n * 2, 1 + n % 7)).collect(),
    ] {
        let keys = 100_000;
        let mut counts: BTreeMap<u32, u32> = BTreeMap::new();
        for slot in owners(&rows, keys) {
            *counts.entry(slot).or_default() += 1;
        }
        let total: u32 = rows.values().sum();
        for (slot, weight) in &rows {
            let due = keys as f64 * f64::from(*weight) / f64::from(total);
            // Five standard deviations; the keys are fixed.
            assert!(
                (f64::from(counts[slot]) - due).abs() < 5.0 * due.sqrt(),
                "{slot}: {} for {due}",
                counts[slot]
            );
        }
    }
}

#[test]
fn the_first_steps_are_those_of_the_walk() {
    for rows in [
        even([0, 2, 3, 9, 17, 40]),
        even(0..10),
        (0..9).map(|n| (n * n, 1 + n)).collect(),
    ] {
        let set = set(&rows);
        let dx = DxHash::new(&set).unwrap();
        for key in (0..3000).map(hash::mix) {
            let due = dx.walk(key, |_| true);
            assert_eq!(dx.first(key, |_| true), due);
        }
    }
}

#[test]
fn only_the_ratios_of_weights_count() {
    let rows: BTreeMap<u32, u32> = (0..40).map(|n| (n * 2, 1 + n % 7)).collect();
    let scaled = rows
        .iter()
        .map(|(slot, weight)| (*slot, weight * 10))
        .collect();
    assert_eq!(owners(&rows, 2000), owners(&scaled, 2000));
    let same = |weight| (0..40).map(|slot| (slot, weight)).collect();
    assert_eq!(owners(&same(1), 2000), owners(&same(100), 2000));
}

#[test]
fn keys_of_an_endpoint_that_is_not_allowed_spread_over_all() {
    let set = set(&even(0..20));
    let dx = DxHash::new(&set).unwrap();
    let mut counts = [0u32; 20];
    for key in 0..40_000 {
        let home = dx.owner(hash::mix(key), |_| true).unwrap();
        if home == 5 {
            counts[dx.owner(hash::mix(key), |position| position != 5).unwrap()] += 1;
        }
    }
    assert!(
        counts
            .iter()
            .enumerate()
            .all(|(at, count)| at == 5 || (60..160).contains(count)),
        "{counts:?}"
    );
}
