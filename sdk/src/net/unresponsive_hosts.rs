//! Tells whether a host still acknowledges the packets of the connections that are open to it.
//!
//! A kernel acknowledges data and keepalive probes however busy its application is. So this tells a
//! lost host from a busy server, which a new connection cannot: that also times out at a full accept
//! queue. It sends nothing of its own, and reads the system's table of sockets only while asked.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::system::{self, AwaitingSocket};

/// The number of packets in a row without an acknowledgement that show a lost host. They take 6 s
/// for data, and 8 s for keepalive probes.
const UNACKNOWLEDGED_MAX: u32 = 5;
/// The shortest time between two readings.
const READ_EVERY: Duration = Duration::from_millis(900);
/// How long a reading counts.
const AGE_MAX: Duration = Duration::from_secs(3);

/// All connections of the process share the readings, because one visits every socket.
static READINGS: Mutex<Readings> = Mutex::new(Readings {
    latest: None,
    begun_at: None,
});

struct Readings {
    latest: Option<(Instant, HashSet<SocketAddr>)>,
    begun_at: Option<Instant>,
}

/// Returns whether no connection to an address gets an acknowledgement any more. Ask about once a
/// second: each question starts the reading for the next.
pub(crate) fn is_unresponsive(address: SocketAddr) -> bool {
    let mut readings = READINGS.lock();
    if readings
        .begun_at
        .is_none_or(|at| at.elapsed() >= READ_EVERY)
        && let Ok(runtime) = tokio::runtime::Handle::try_current()
    {
        readings.begun_at = Some(Instant::now());
        runtime.spawn_blocking(|| {
            let found = unresponsive(system::awaiting_sockets());
            READINGS.lock().latest = Some((Instant::now(), found));
        });
    }

    let address = SocketAddr::new(address.ip(), address.port());
    let latest = readings.latest.as_ref();
    latest.is_some_and(|(at, found)| at.elapsed() < AGE_MAX && found.contains(&address))
}

/// One connection that is acknowledged proves that the host is there. Others may hang, as those do
/// that a server with a full accept queue has not completed.
fn unresponsive(sockets: Vec<AwaitingSocket>) -> HashSet<SocketAddr> {
    let mut hanging = HashSet::new();
    let mut responding = HashSet::new();
    for socket in sockets {
        if socket.unacknowledged >= UNACKNOWLEDGED_MAX {
            hanging.insert(socket.peer);
        } else {
            responding.insert(socket.peer);
        }
    }
    &hanging - &responding
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_acknowledged_connection_outweighs_those_that_hang() {
        let at = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let sockets = [(1, 9), (1, 0), (2, 9), (2, 5), (3, 4)];
        let sockets = sockets.map(|(port, unacknowledged)| AwaitingSocket {
            peer: at(port),
            unacknowledged,
        });
        assert_eq!(unresponsive(sockets.into()), HashSet::from([at(2)]));
    }
}
