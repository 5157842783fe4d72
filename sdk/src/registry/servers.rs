//! The registry's servers: every address of every configured name, with their ranking and
//! protocols.
//!
//! A name stands for all its addresses. It is resolved before the first request, again after a
//! failure, and periodically before a blocking query. If resolving fails, the known addresses stay.
//! IP addresses and in-memory pipes are never resolved. `server_ranking` orders the servers,
//! `transport` sends requests.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::http2_detection::{ServerProtocol, StreamSlots};
use super::server_ranking::ServerRanking;
use crate::net::{Address, Resolver};

/// Minimum age of the addresses before names are resolved again: after a failure, and otherwise.
const RESOLVE_AFTER_FAILURE: Duration = Duration::from_secs(2);
const RESOLVE_INTERVAL: Duration = Duration::from_secs(60);

/// One server: an address of a name.
pub(super) struct Server {
    /// Identifies its connections; never reused.
    pub(super) id: u32,
    pub(super) address: Address,
    /// Its address; none leaves resolving to the dialer.
    pub(super) socket: Option<SocketAddr>,
    /// The detected protocol, once it is known.
    pub(super) protocol: tokio::sync::Mutex<Option<ServerProtocol>>,
    /// Whether it is one of Callboard's control nodes, once it is known.
    pub(super) is_callboard: tokio::sync::Mutex<Option<bool>>,
    pub(super) stream_slots: Arc<Mutex<StreamSlots>>,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let authority = self.address.authority();
        match self.socket {
            Some(socket) if self.address.socket().is_none() => write!(f, "{authority} ({socket})"),
            _ => f.write_str(authority),
        }
    }
}

/// The list of servers.
#[derive(Debug)]
pub(super) struct Servers {
    addresses: Vec<Address>,
    resolver: Option<Resolver>,
    resolving: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    servers: Vec<Arc<Server>>,
    ranking: ServerRanking,
    ids: u32,
    resolved: Option<Instant>,
    failed: bool,
}

impl Servers {
    /// Builds the list. With a resolver, names are resolved when they are needed.
    pub(super) fn new(addresses: Vec<Address>, resolver: Option<Resolver>) -> Self {
        let mut state = State {
            servers: Vec::new(),
            ranking: ServerRanking::new(0),
            ids: 0,
            resolved: None,
            failed: false,
        };
        state.replace(
            addresses
                .iter()
                .map(|address| (address.clone(), address.socket()))
                .collect(),
        );
        Self {
            addresses,
            resolver,
            resolving: tokio::sync::Mutex::default(),
            state: Mutex::new(state),
        }
    }

    pub(super) fn addresses(&self) -> &[Address] {
        &self.addresses
    }

    /// Resolves the names if that is due; `idle` says that the caller can wait. Returns whether it
    /// resolved them.
    pub(super) async fn refresh(&self, idle: bool) -> bool {
        let Some(resolver) = &self.resolver else {
            return false;
        };
        if !self.state.lock().is_due(Instant::now(), idle) {
            return false;
        }
        let _one_at_a_time = self.resolving.lock().await;
        if !self.state.lock().is_due(Instant::now(), idle) {
            return false;
        }
        let mut list: Vec<(Address, Option<SocketAddr>)> = Vec::new();
        for address in &self.addresses {
            if address.is_unix() {
                list.push((address.clone(), None));
                continue;
            }
            let found = match (address.socket(), address.authority().rsplit_once(':')) {
                (None, Some((host, port))) => {
                    resolver
                        .addresses(host, port.parse().unwrap_or_default())
                        .await
                }
                (socket, _) => Ok(socket.into_iter().collect()),
            };
            match found {
                Ok(sockets) => {
                    debug!(
                        server = address.authority(),
                        addresses = ?sockets,
                        "resolved server name"
                    );
                    list.extend(
                        sockets
                            .into_iter()
                            .map(|socket| (address.clone(), Some(socket))),
                    );
                }
                Err(error) => {
                    warn!(
                        server = address.authority(),
                        error = %error,
                        "could not resolve server name; keeping the known addresses"
                    );
                    let state = self.state.lock();
                    let known = state
                        .servers
                        .iter()
                        .filter(|server| server.address == *address);
                    list.extend(known.map(|server| (address.clone(), server.socket)));
                }
            }
        }
        let mut state = self.state.lock();
        state.replace(list);
        state.resolved = Some(Instant::now());
        state.failed = false;
        true
    }

    /// Returns all servers in the order in which they are tried.
    pub(super) fn order(&self, try_others: bool) -> Vec<Arc<Server>> {
        let state = self.state.lock();
        let order = state.ranking.order(Instant::now(), try_others);
        order
            .into_iter()
            .map(|position| Arc::clone(&state.servers[position]))
            .collect()
    }

    /// Updates the ranking of a server, unless the server has left the list.
    pub(super) fn record(
        &self,
        server: &Server,
        update: impl FnOnce(&mut ServerRanking, usize, Instant),
    ) {
        let mut state = self.state.lock();
        if let Some(position) = state.servers.iter().position(|known| known.id == server.id) {
            update(&mut state.ranking, position, Instant::now());
        }
    }

    /// Records that a server could not be reached, or responded with a 5xx.
    pub(super) fn failed(&self, server: &Server) {
        self.record(server, |ranking, position, now| {
            ranking.failed(position, now)
        });
        self.state.lock().failed = true;
    }

    /// Records that a server has no leader. Returns whether there is another one.
    pub(super) fn leaderless(&self, server: &Server) -> bool {
        self.record(server, ServerRanking::leaderless);
        let mut state = self.state.lock();
        state.failed = true;
        state.servers.iter().any(|other| other.id != server.id)
    }

    /// Returns how long to wait before a second server is tried.
    pub(super) fn hedge_after(&self) -> Duration {
        self.state.lock().ranking.hedge_after()
    }

    /// Withdraws one hedge from the budget.
    pub(super) fn may_hedge(&self) -> bool {
        self.state.lock().ranking.may_hedge()
    }

    /// Returns whether a server is still in the list.
    pub(super) fn contains(&self, id: u32) -> bool {
        self.state
            .lock()
            .servers
            .iter()
            .any(|server| server.id == id)
    }
}

impl State {
    fn is_due(&self, now: Instant, idle: bool) -> bool {
        let Some(then) = self.resolved else {
            return true;
        };
        let age = now.saturating_duration_since(then);
        (self.failed && age >= RESOLVE_AFTER_FAILURE) || (idle && age >= RESOLVE_INTERVAL)
    }

    /// Applies a new list. A server that was in the old list keeps its state.
    fn replace(&mut self, list: Vec<(Address, Option<SocketAddr>)>) {
        let mut servers: Vec<Arc<Server>> = Vec::with_capacity(list.len());
        let mut before = Vec::with_capacity(list.len());
        for (address, socket) in list {
            let is_it = |server: &Arc<Server>| server.address == address && server.socket == socket;
            // Two names may resolve to one address, which is one server.
            let twice =
                |server: &Arc<Server>| socket.is_some() && server.socket == socket || is_it(server);
            if servers.iter().any(twice) {
                continue;
            }
            let known = self.servers.iter().position(is_it);
            before.push(known);
            servers.push(match known {
                Some(position) => Arc::clone(&self.servers[position]),
                None => {
                    self.ids += 1;
                    Arc::new(Server {
                        id: self.ids,
                        address,
                        socket,
                        protocol: tokio::sync::Mutex::default(),
                        is_callboard: tokio::sync::Mutex::default(),
                        stream_slots: Arc::default(),
                    })
                }
            });
        }
        if self.servers.is_empty() {
            self.ranking = ServerRanking::new(servers.len());
        } else {
            self.ranking.carry_over(&before);
        }
        self.servers = servers;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Address {
        Address::parse(text).unwrap()
    }

    fn sockets(servers: &Servers) -> Vec<String> {
        servers
            .order(false)
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[tokio::test]
    async fn a_name_stands_for_all_its_addresses() {
        let servers = Servers::new(
            vec![address("10.0.0.1:1"), address("localhost:8500")],
            Some(Resolver::system()),
        );
        assert_eq!(
            sockets(&servers),
            ["10.0.0.1:1", "localhost:8500"],
            "nothing was resolved yet"
        );
        servers.refresh(false).await;
        let found = sockets(&servers);
        assert!(
            found.contains(&"localhost:8500 (127.0.0.1:8500)".to_owned()),
            "{found:?}"
        );
        assert!(!found.contains(&"localhost:8500".to_owned()), "{found:?}");
    }

    #[tokio::test]
    async fn a_name_that_cannot_be_resolved_stays_in_the_list() {
        let servers = Servers::new(vec![address("not..a.name:1")], Some(Resolver::system()));
        servers.refresh(false).await;
        assert_eq!(
            sockets(&servers),
            ["not..a.name:1"],
            "dialing it reports the error"
        );
    }

    #[test]
    fn a_server_that_stays_keeps_its_state() {
        let servers = Servers::new(
            vec![address("a:1"), address("10.0.0.2:1"), address("10.0.0.2:1")],
            None,
        );
        assert_eq!(sockets(&servers).len(), 2, "one server, named twice");
        let second = servers.order(false).remove(1);
        servers.failed(&servers.order(false)[0]);
        assert_eq!(servers.order(false)[0].id, second.id);
        let list = vec![
            (address("b:1"), None),
            (address("10.0.0.2:1"), second.socket),
            (address("a:1"), None),
        ];
        servers.state.lock().replace(list);
        assert_eq!(sockets(&servers), ["10.0.0.2:1", "b:1", "a:1"]);
        assert!(servers.contains(second.id) && !servers.contains(99));
    }
}
