//! Free ports: flags that have a control node bind port 0, and ports for programs that cannot do
//! that, or that return on the same port.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Mutex, MutexGuard};

use socket2::{Domain, Socket, Type};

/// The flags that keep a control node off the default ports between nodes.
pub const FREE_NODE_PORTS: [&str; 6] = [
    "-server-port",
    "0",
    "-serf-lan-port",
    "0",
    "-serf-wan-port",
    "0",
];

/// Adds ports for HTTP, RPC and gossip to the flags of a node that must keep them at a restart. One
/// that the system has chosen could go to another socket while the node is stopped.
#[must_use]
pub fn with_fixed_ports<'a>(flags: &[&'a str]) -> Vec<&'a str> {
    let mut all = Vec::new();
    for flag in ["-http-port", "-server-port", "-serf-lan-port"] {
        // Leaked, so that tests can pass the result wherever they pass constant flags.
        all.extend([flag, &*free_port().to_string().leak()]);
    }
    all.extend(flags);
    all
}

/// Returns a free loopback port below the ephemeral range, so that the system does not assign it to
/// another socket.
///
/// # Panics
/// When no port is free.
#[must_use]
pub fn free_port() -> u16 {
    let mut given = given();
    let is_free = |port: &u16| given.insert(*port) && can_bind(*port);
    // Not seeded: test processes that run in parallel must choose different ports.
    std::iter::repeat_with(|| fastrand::u16(10_000..32_768))
        .take(1000)
        .find(is_free)
        .expect("a port is free")
}

/// Keeps [`free_port`] from returning a port that a test needs.
pub fn reserve(port: u16) {
    given().insert(port);
}

/// The ports that were given out. A program may not have bound its own yet.
fn given() -> MutexGuard<'static, BTreeSet<u16>> {
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    GIVEN
        .lock()
        .expect("no thread panics while holding the lock")
}

/// The probe does not listen. A child that another thread is starting holds a copy of it for a
/// moment, and a listening copy would block the port.
fn can_bind(port: u16) -> bool {
    let probe = Socket::new(Domain::IPV4, Type::STREAM, None).expect("creating a socket succeeds");
    probe
        .set_reuse_address(true)
        .expect("a TCP socket has this option");
    probe
        .bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())
        .is_ok()
}
