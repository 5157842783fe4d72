//! How good the hash policies are, over a million keys: even shares, no key moved needlessly, the
//! same choice in every process.
//!
//! A build without optimisation takes a tenth of the keys: its counts are held to the same bounds
//! where they are exact, and to bounds widened by the scatter of fewer keys where they are not.
//! `cargo test --release` takes them all.

use std::sync::Arc;

use callboard::balance::{Balancer, Endpoint, PickRequest, Policy, hash};
use callboard::watch::Snapshot;
use callboard_tests::binaries::this_test;
use callboard_tests::process::succeed;

const KEYS: u64 = if cfg!(debug_assertions) {
    100_000
} else {
    1_000_000
};
/// Endpoints; so many keys each come to the share that max/mean is told of.
const SIZE: usize = 100;

fn row(n: usize) -> Endpoint {
    // Slots with gaps, as they are after some have left.
    Endpoint::new(&format!("cache-{n:03}"), &format!("10.1.0.{n}"), 6379)
        .on_node("n1")
        .in_slot(n as u32 + n as u32 / 8)
}

fn balancer(policy: &Policy, rows: impl IntoIterator<Item = Endpoint>) -> Balancer {
    Balancer::with_seed(
        policy.clone(),
        Arc::new(Snapshot::empty("cache").next(rows, 1)),
        1,
    )
}

/// The number of the endpoint of each key.
fn owners(balancer: &Balancer) -> Vec<u8> {
    let number = |id: &str| {
        id.rsplit('-')
            .next()
            .and_then(|digits| digits.parse().ok())
            .expect("ids end in numbers")
    };
    let owner = |key: u64| {
        balancer.choose(&PickRequest::key(&key.to_le_bytes()), |m| {
            number(m.endpoint().id())
        })
    };
    (0..KEYS)
        .map(|key| owner(key).expect("there are endpoints"))
        .collect()
}

fn policies() -> Vec<Policy> {
    vec![
        Policy::DX_HASH,
        Policy::Rendezvous,
        Policy::Maglev,
        Policy::RING_HASH,
        Policy::ENVOY_RING,
    ]
}

fn moves_minimally(policy: &Policy) -> bool {
    !matches!(policy, Policy::Maglev | Policy::EnvoyRing { .. })
}

#[test]
fn nothing_moves_needlessly_when_one_leaves_and_nothing_in_the_end_when_it_returns() {
    for policy in policies() {
        let balancer = balancer(&policy, (0..SIZE).map(row));
        let before = owners(&balancer);
        let gone = SIZE / 2;
        let rest = (0..SIZE).filter(|n| *n != gone).map(row);
        balancer.publish(Arc::new(balancer.snapshot().next(rest, 2)));
        let without = owners(&balancer);
        assert!(without.iter().all(|owner| usize::from(*owner) != gone));
        let needless = before
            .iter()
            .zip(&without)
            .filter(|(a, b)| a != b && usize::from(**a) != gone)
            .count();
        // The tables of Maglev and of Envoy's ring (whose points become more per endpoint) are not
        // made for this.
        let bound = if moves_minimally(&policy) {
            0
        } else {
            KEYS as usize / 5
        };
        assert!(
            needless <= bound,
            "{policy:?}: {needless} of {KEYS} moved needlessly"
        );
        balancer.publish(Arc::new(balancer.snapshot().next((0..SIZE).map(row), 3)));
        assert!(owners(&balancer) == before, "{policy:?}");
    }
}

#[test]
fn who_comes_takes_its_share_of_all_and_moves_nothing_else_over_every_size_of_the_array() {
    // 1, 2, 3 ... 40 by slots: the array doubles six times on the way.
    let mut before: Option<Vec<u8>> = None;
    let rows = |len: usize| {
        (0..len).map(|n| Endpoint::new(&format!("cache-{n}"), "10.1.0.1", 1).in_slot(n as u32))
    };
    for len in (1..=40usize)
        .filter(|len| *len < 10 || len.is_power_of_two() || (len - 1).is_power_of_two())
    {
        let now = owners(&balancer(&Policy::DX_HASH, rows(len)));
        if let Some(before) = before {
            assert!(
                before.iter().zip(&now).all(|(a, b)| a == b || b > a),
                "{len}: only to those who came"
            );
        }
        before = Some(now);
    }
}

#[test]
fn shares_are_even() {
    for policy in policies() {
        let balancer = balancer(&policy, (0..SIZE).map(row));
        let mut counts = [0u64; SIZE];
        for owner in owners(&balancer) {
            counts[usize::from(owner)] += 1;
        }
        let mean = KEYS as f64 / SIZE as f64;
        let most = counts.into_iter().max().unwrap_or(0) as f64 / mean;
        // The scatter of random shares is 1 % of 10,000 keys each, 3.2 % of 1,000.
        let bound = match policy {
            Policy::RingHash { .. } | Policy::EnvoyRing { .. } => 2.0,
            _ if KEYS < 1_000_000 => 1.12,
            _ => 1.03,
        };
        assert!(most <= bound, "{policy:?}: max/mean {most:.4}");
    }
}

/// Digests the owners of all keys, of every policy: 64 bits each.
fn digests() -> String {
    let digest = |policy: &Policy| {
        format!(
            "{:016x}",
            hash::key(&owners(&balancer(policy, (0..SIZE).map(row))))
        )
    };
    let bounded = Policy::DX_HASH.bounded(125);
    policies()
        .iter()
        .chain([&bounded])
        .map(digest)
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn all_processes_agree_on_every_key() {
    const CHILD_VARIABLE: &str = "CALLBOARD_TEST_DIGESTS";
    if std::env::var_os(CHILD_VARIABLE).is_some() {
        return println!("chose {}", digests());
    }
    let said = |_| {
        let text = succeed(this_test().env(CHILD_VARIABLE, "1"));
        let line = text
            .lines()
            .find_map(|line| line.split_once("chose "))
            .map(|(_, digests)| digests.to_owned());
        line.unwrap_or_else(|| panic!("no digests in {text}"))
    };
    let own = digests();
    for other in (0..2).map(said) {
        assert_eq!(own, other);
    }
    // And all versions: these change only where every cache of every user is meant to be emptied.
    let golden = if KEYS == 1_000_000 {
        GOLDEN_MILLION
    } else {
        GOLDEN
    };
    assert_eq!(own, golden);
}

/// Of DxHash, rendezvous, Maglev, nginx's ring, Envoy's ring, and DxHash within a bound that holds
/// nothing. The first five are those of a second implementation in another language, over the
/// hundred thousand keys.
const GOLDEN: &str = "c4a2066af15ff37b 4139106f62942002 d5e6047020309ba4 414fd797d855d3d2 \
                      48edf1a39bdd03e1 c4a2066af15ff37b";
const GOLDEN_MILLION: &str = "e34e9a55b386677f cd78b4bd965aec9d a508ff950a252b64 75d49bb21f4d0d2c \
                              6a01b76bfa8a31be e34e9a55b386677f";
