//! Chooses the server that a client agent asks. The choice is random, and is repeated after a
//! failure and periodically, so that a server that returns gets its share of agents.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long an agent stays with a server; each time between 75 and 125 % of this.
const STAY: Duration = Duration::from_secs(120);
/// How long a server is avoided after it failed.
const AVOIDED: Duration = Duration::from_secs(10);

/// The chosen server and recent failures.
#[derive(Default)]
pub(crate) struct Servers(Mutex<Choice>);

#[derive(Default)]
struct Choice {
    /// The chosen server, and when the choice expires.
    present: Option<(SocketAddr, Instant)>,
    failed: Vec<(SocketAddr, Instant)>,
}

impl Servers {
    /// One of the servers that are known to be up; `None` if there are none.
    pub(crate) fn choose(&self, up: &[SocketAddr], now: Instant) -> Option<SocketAddr> {
        let mut choice = self.0.lock();
        if let Some((present, until)) = choice.present
            && up.contains(&present)
            && now < until
        {
            return Some(present);
        }
        choice
            .failed
            .retain(|(address, at)| up.contains(address) && now.duration_since(*at) < AVOIDED);
        let fit: Vec<SocketAddr> = up
            .iter()
            .copied()
            .filter(|address| choice.failed.iter().all(|(failed, _)| failed != address))
            .collect();
        // If all failed, the one that failed first is the most likely to be back.
        let next = fastrand::choice(&fit)
            .copied()
            .or_else(|| choice.failed.first().map(|(address, _)| *address))?;
        choice.failed.retain(|(address, _)| *address != next);
        choice.present = Some((next, now + STAY.mul_f64(0.75 + fastrand::f64() / 2.0)));
        Some(next)
    }

    /// Records that a server did not respond, lags or is cut off.
    pub(crate) fn failed(&self, server: SocketAddr, now: Instant) {
        let mut choice = self.0.lock();
        if choice.present.is_some_and(|(present, _)| present == server) {
            choice.present = None;
        }
        choice.failed.retain(|(address, _)| *address != server);
        choice.failed.push((server, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_server_is_avoided_and_each_gets_its_share() {
        let servers = Servers::default();
        let start = Instant::now();
        let all: Vec<SocketAddr> = (1..=3)
            .map(|port| SocketAddr::from(([10, 0, 0, 1], port)))
            .collect();
        assert_eq!(servers.choose(&[], start), None);
        let first = servers.choose(&all, start).unwrap();
        assert_eq!(servers.choose(&all, start + STAY / 2), Some(first));
        servers.failed(first, start);
        let second = servers.choose(&all, start).unwrap();
        assert_ne!(second, first);
        servers.failed(second, start);
        let third = servers.choose(&all, start).unwrap();
        assert!(third != first && third != second);
        servers.failed(third, start);
        assert_eq!(
            servers.choose(&all, start),
            Some(first),
            "the one that failed first"
        );
        let mut seen = [0; 3];
        for round in 1..=300 {
            let chosen = servers.choose(&all, start + STAY * 2 * round).unwrap();
            seen[usize::from(chosen.port()) - 1] += 1;
        }
        assert!(seen.iter().all(|count| *count > 50), "{seen:?}");
    }
}
