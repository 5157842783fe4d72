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
/// The table of a host with many sockets takes long to read. The pause is this many times as long.
const PAUSE_FACTOR: u32 = 20;

/// All connections of the process share the readings, because one visits every socket.
static READINGS: Mutex<Readings> = Mutex::new(Readings {
    latest: None,
    is_reading: false,
});

struct Readings {
    latest: Option<Reading>,
    is_reading: bool,
}

struct Reading {
    unresponsive: HashSet<SocketAddr>,
    next_at: Instant,
}

/// Returns whether no connection to an address gets an acknowledgement any more. Ask about once a
/// second: a question may start the reading for the next.
pub(crate) fn is_unresponsive(address: SocketAddr) -> bool {
    let now = Instant::now();
    let mut readings = READINGS.lock();

    // A reading from before a time without questions is outdated. The table has no IPv6 scopes.
    let address = SocketAddr::new(address.ip(), address.port());
    let latest = readings.latest.as_ref();
    let is_due = latest.is_none_or(|it| now >= it.next_at);
    let is_listed = latest
        .is_some_and(|it| now < it.next_at + 2 * READ_EVERY && it.unresponsive.contains(&address));

    if is_due
        && !readings.is_reading
        && let Ok(runtime) = tokio::runtime::Handle::try_current()
    {
        readings.is_reading = true;
        drop(readings);
        let reader = Reader;
        runtime.spawn_blocking(move || reader.read());
    }
    is_listed
}

/// The one reading in progress. It also ends if a runtime that shuts down never runs it.
struct Reader;

impl Reader {
    fn read(self) {
        let begun = Instant::now();
        let reading = Reading {
            unresponsive: unresponsive(system::awaiting_sockets()),
            next_at: begun + READ_EVERY.max(PAUSE_FACTOR * begun.elapsed()),
        };
        READINGS.lock().latest = Some(reading);
        drop(self);
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        READINGS.lock().is_reading = false;
    }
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
