//! Golden rings of nginx and Envoy: where the points are, and which endpoint owns a key.

use std::sync::Arc;

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::envoy_ring::envoy_ring;
use super::ketama::ketama;
use super::ring::Ring;
use super::ring_by_id::ring_by_id;
use crate::endpoint::Endpoint;
use crate::snapshot::Snapshot;

/// Ids sort in the order of the list, because nginx uses the order of its configuration file.
fn set(authorities: &[&str], weight: impl Fn(usize) -> u32) -> EndpointSet {
    let rows = authorities.iter().enumerate().map(|(n, authority)| {
        let (host, port) = authority.rsplit_once(':').unwrap();
        Endpoint::new(&format!("{n:03}"), host, port.parse().unwrap()).weighted(weight(n), 1)
    });
    EndpointSet::whole(Arc::new(Snapshot::empty("web").next(rows, 1)))
}

fn nine(weight: impl Fn(usize) -> u32) -> EndpointSet {
    let nine: Vec<String> = (1..=9).map(|n| format!("10.0.0.{n}:443")).collect();
    set(&nine.iter().map(String::as_str).collect::<Vec<_>>(), weight)
}

fn nginx(set: &EndpointSet) -> Ring {
    ketama(set, 160).unwrap()
}

fn envoy(set: &EndpointSet) -> Ring {
    envoy_ring(set, 1024, 8 << 20).unwrap()
}

/// The number of points, and CRC-32 over all in order, each as hash (32 bits on nginx's ring) and
/// position, lowest byte first.
fn digest(ring: &Ring) -> (usize, u32) {
    let (shift, width) = if ring.is_narrow() { (32, 4) } else { (0, 8) };
    let bytes = |(hash, owner): (u64, u32)| {
        [
            &(hash >> shift).to_le_bytes()[..width],
            &owner.to_le_bytes(),
        ]
        .concat()
    };
    (
        ring.all().count(),
        hash::crc32(&ring.all().flat_map(bytes).collect::<Vec<u8>>()),
    )
}

// The vectors come from a second implementation (a few lines over a library's CRC-32, XXH3 and
// XXH64), which was verified against the choices of a real nginx and a real Envoy.
#[test]
fn golden_rings() {
    let nine = nine(|_| 1);
    let first: Vec<u64> = nginx(&nine)
        .all()
        .take(4)
        .map(|(hash, _)| hash >> 32)
        .collect();
    assert_eq!(first, [0x0024_6D18, 0x00B3_01A2, 0x00B3_7748, 0x00C2_E48A]);
    assert_eq!(digest(&nginx(&nine)), (1440, 0xE190_7B92));
    assert_eq!(digest(&envoy(&nine)), (1026, 0xD080_2476));
    let mixed = ["[2001:db8::1]:80", "web-2.internal:65535", "10.0.0.3:1"];
    assert_eq!(digest(&nginx(&set(&mixed, |_| 2))), (960, 0xCEB7_E227));
    assert_eq!(
        digest(&envoy(&set(&mixed, |n| [2, 3, 7][n]))),
        (1026, 0xB466_27B0)
    );
    assert_eq!(
        digest(&ring_by_id(&set(&mixed, |_| 5)).unwrap()),
        (480, 0x54ED_DDA7)
    );
}

#[test]
fn golden_owners() {
    let nine = nine(|_| 1);
    let nginx = nginx(&nine);
    let envoy = envoy(&nine);
    // Key, owner as nginx chooses it (CRC-32 of the key), by XXH3 on the same ring, as Envoy
    // chooses it.
    for (key, by_crc32, by_key, by_xx64) in [
        ("", 7, 2, 5),
        ("a", 9, 9, 5),
        ("user:42", 1, 8, 2),
        ("/index.html", 2, 6, 9),
        ("00000000-0000-0000-0000-000000000000", 3, 4, 4),
        ("éclair", 4, 9, 7),
        ("key-0", 6, 5, 2),
        ("key-1", 6, 7, 2),
        ("key-2", 6, 5, 1),
        ("key-3", 5, 8, 8),
        ("key-4", 1, 2, 6),
        ("key-5", 8, 4, 3),
    ] {
        let bytes = key.as_bytes();
        assert_eq!(
            nginx.owner_of(hash::crc32(bytes).into()) + 1,
            by_crc32,
            "{key}"
        );
        assert_eq!(nginx.owner_of(hash::key(bytes)) + 1, by_key, "{key}");
        assert_eq!(envoy.owner_of(hash::xx64(bytes)) + 1, by_xx64, "{key}");
    }
}

#[test]
fn the_order_of_the_answer_does_not_matter() {
    let rows = || (0..50).map(|n| Endpoint::new(&format!("{n}"), &format!("10.0.0.{n}"), 80));
    let ring = |snapshot| nginx(&EndpointSet::whole(Arc::new(snapshot)));
    let up = ring(Snapshot::empty("web").next(rows(), 1));
    let down = ring(Snapshot::empty("web").next(rows().rev(), 2));
    assert!(up.all().eq(down.all()));
}
