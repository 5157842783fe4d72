//! Free ports: flags that have a control node bind port 0, and ports for programs that cannot do
//! that and report the result.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::Mutex;

/// The flags that keep a control node off the default ports between nodes.
pub const FREE_NODE_PORTS: [&str; 6] = [
    "-server-port",
    "0",
    "-serf-lan-port",
    "0",
    "-serf-wan-port",
    "0",
];

/// Returns a free loopback port below the ephemeral range, so that the system does not assign it to
/// another socket.
///
/// # Panics
/// When no port is free.
#[must_use]
pub fn free_port() -> u16 {
    // A program may not have bound its port yet.
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut given = GIVEN
        .lock()
        .expect("no thread panics while holding the lock");
    let is_free =
        |port: &u16| given.insert(*port) && TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    // Not seeded: test processes that run in parallel must choose different ports.
    std::iter::repeat_with(|| fastrand::u16(10_000..32_768))
        .take(1000)
        .find(is_free)
        .expect("a port is free")
}
