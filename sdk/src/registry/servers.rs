//! The registry's servers: every address of every configured name, with their ranking and
//! protocols.
//!
//! A name stands for all its addresses. It is resolved before the first request, again after a
//! failure, and periodically before a blocking query. A slow lookup goes on in the background, and a
//! later request takes its result. If resolving fails, the known addresses stay.
//! IP addresses and in-memory pipes are never resolved. `server_ranking` orders the servers,
//! `failover` sends requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use parking_lot::Mutex;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, timeout_at};
use tracing::{debug, warn};

use super::http2_detection::{ServerProtocol, StreamSlots};
use super::server_ranking::ServerRanking;
use crate::net::{Address, LOOKUP_TIMEOUT, Resolver};

/// Minimum age of the addresses before names are resolved again: after a failure, and otherwise.
const RESOLVE_AFTER_FAILURE: Duration = Duration::from_secs(2);
const RESOLVE_INTERVAL: Duration = Duration::from_secs(60);
/// How long requests wait for a lookup before they use the known addresses.
const RESOLVE_WAIT: Duration = Duration::from_secs(1);

/// When names are resolved again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refresh {
    /// Before the first request, and after a failure.
    IfNeeded,
    /// Also every [`RESOLVE_INTERVAL`]. For callers that can wait.
    Periodic,
}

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
    /// Held while that is asked, so that concurrent callers share the response.
    pub(super) asking: tokio::sync::Mutex<()>,
    pub(super) stream_slots: Arc<Mutex<StreamSlots>>,
}

impl Server {
    fn new(id: u32, address: Address, socket: Option<SocketAddr>) -> Self {
        Self {
            id,
            address,
            socket,
            protocol: tokio::sync::Mutex::default(),
            is_callboard: tokio::sync::Mutex::default(),
            asking: tokio::sync::Mutex::default(),
            stream_slots: Arc::default(),
        }
    }

    fn is_at(&self, address: &Address, socket: Option<SocketAddr>) -> bool {
        self.address == *address && self.socket == socket
    }

    /// Forgets what was detected about the server. After a failure, another program may listen at
    /// its address.
    pub(super) async fn forget_detected(&self) {
        *self.protocol.lock().await = None;
        *self.is_callboard.lock().await = None;
    }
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
    resolving: tokio::sync::Mutex<Option<Lookups>>,
    state: Mutex<State>,
}

/// The running lookups of all names.
#[derive(Debug)]
struct Lookups {
    begun: Instant,
    /// Returns a result for each configured address, in their order.
    task: JoinHandle<Vec<Sockets>>,
}

/// The socket addresses of the servers behind one configured address. A Unix socket has one `None`.
type Sockets = io::Result<Vec<Option<SocketAddr>>>;

#[derive(Debug)]
struct State {
    servers: Vec<Arc<Server>>,
    ranking: ServerRanking,
    last_id: u32,
    resolved_at: Option<Instant>,
    /// Whether a server has failed, or had no leader, since the names were resolved.
    has_failure: bool,
    /// Whether the result of a lookup has yet to be taken.
    is_resolving: bool,
}

impl Servers {
    /// Builds the list. With a resolver, names are resolved when they are needed.
    pub(super) fn new(addresses: Vec<Address>, resolver: Option<Resolver>) -> Self {
        let mut state = State {
            servers: Vec::new(),
            ranking: ServerRanking::new(0),
            last_id: 0,
            resolved_at: None,
            has_failure: false,
            is_resolving: false,
        };

        // Until it is resolved, a name counts as one server.
        let unresolved = addresses
            .iter()
            .map(|address| (address.clone(), address.socket()));
        state.replace(unresolved.collect());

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

    /// Resolves the names if that is due. Returns whether it resolved them.
    pub(super) async fn refresh(&self, refresh: Refresh) -> bool {
        let Some(resolver) = &self.resolver else {
            return false;
        };
        if !self.state.lock().is_due(Instant::now(), refresh) {
            return false;
        }

        // Another task may have resolved the names while this one waited for the lock.
        let mut running = self.resolving.lock().await;
        if !self.state.lock().is_due(Instant::now(), refresh) {
            return false;
        }
        self.state.lock().is_resolving = true;
        let lookups = running.get_or_insert_with(|| Lookups {
            begun: Instant::now(),
            task: tokio::spawn(look_up_all(resolver.clone(), self.addresses.clone())),
        });

        // The task ends within its timeout, unless its runtime stands still.
        let lost_at = lookups.begun + LOOKUP_TIMEOUT + RESOLVE_WAIT;
        let wait_until = if self.state.lock().has_address() {
            lookups.begun + RESOLVE_WAIT
        } else {
            lost_at
        };
        let ended = timeout_at(wait_until, &mut lookups.task).await;
        if ended.is_ok() || Instant::now() >= lost_at {
            *running = None;
        }

        // If the task was lost with its runtime, the next request starts another one.
        let Ok(Ok(results)) = ended else {
            return false;
        };
        self.state.lock().take_over(&self.addresses, results);
        true
    }

    /// Returns the address at which a server would be dialed now; none for a Unix socket or a pipe.
    ///
    /// A request can reach a server whose last lookup has failed, because the dialer looks its name
    /// up once more. So this does too.
    pub(super) async fn dialed_socket(&self, server: &Server) -> Option<SocketAddr> {
        if server.socket.is_some() || server.address.is_unix() || self.resolver.is_none() {
            return server.socket;
        }

        // If this lookup fails, the request fails in the same way and reports the cause.
        let (host, port) = server.address.authority().rsplit_once(':')?;
        let resolved = Resolver::System.resolve(host, port.parse().ok()?).await;
        resolved.ok()?.first().copied()
    }

    /// Returns all servers in the order in which they are tried.
    pub(super) fn order(&self) -> Vec<Arc<Server>> {
        let explore = false;
        self.ranked(explore)
    }

    /// Returns all servers as [`Self::order`]. The first may be one whose latency is unknown or
    /// old, so that the read measures it.
    pub(super) fn order_for_read(&self) -> Vec<Arc<Server>> {
        let explore = true;
        self.ranked(explore)
    }

    fn ranked(&self, explore: bool) -> Vec<Arc<Server>> {
        let state = self.state.lock();
        let order = state.ranking.order(Instant::now(), explore);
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
        if let Some(position) = state.servers.iter().position(|other| other.id == server.id) {
            update(&mut state.ranking, position, Instant::now());
        }
    }

    /// Records a good response whose duration says nothing about the server's latency.
    pub(super) fn recovered(&self, server: &Server) {
        self.record(server, ServerRanking::recovered);
    }

    /// Records that a server could not be reached, or responded with a 5xx.
    pub(super) fn failed(&self, server: &Server) {
        self.record(server, ServerRanking::failed);
        self.state.lock().has_failure = true;
    }

    /// Records that a server has no leader. Returns whether there is another server.
    pub(super) fn leaderless(&self, server: &Server) -> bool {
        self.record(server, ServerRanking::leaderless);
        let mut state = self.state.lock();
        state.has_failure = true;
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

/// Resolves the configured addresses, all at once.
async fn look_up_all(resolver: Resolver, addresses: Vec<Address>) -> Vec<Sockets> {
    let mut lookups = JoinSet::new();
    for (position, address) in addresses.into_iter().enumerate() {
        let resolver = resolver.clone();
        lookups.spawn(async move { (position, look_up(&resolver, &address).await) });
    }

    let mut results = lookups.join_all().await;
    results.sort_by_key(|(position, _)| *position);
    results.into_iter().map(|(_, sockets)| sockets).collect()
}

async fn look_up(resolver: &Resolver, address: &Address) -> Sockets {
    match (address.socket(), address.authority().rsplit_once(':')) {
        (None, Some((host, port))) if !address.is_unix() => {
            let sockets = resolver
                .resolve(host, port.parse().unwrap_or_default())
                .await?;
            debug!(server = address.authority(), addresses = ?sockets, "resolved server name");
            Ok(sockets.into_iter().map(Some).collect())
        }
        // An IP address and a Unix socket need no lookup.
        (socket, _) => Ok(vec![socket]),
    }
}

impl State {
    /// Returns whether any server can be dialed without a lookup.
    fn has_address(&self) -> bool {
        let mut servers = self.servers.iter();
        servers.any(|server| server.socket.is_some() || server.address.is_unix())
    }

    /// Takes over the results of the lookups. A name whose lookup has failed keeps its known
    /// addresses, so that an outage of DNS removes no server.
    fn take_over(&mut self, addresses: &[Address], results: Vec<Sockets>) {
        let mut list = Vec::new();
        for (address, result) in addresses.iter().zip(results) {
            let sockets = result.unwrap_or_else(|error| {
                warn!(
                    server = address.authority(),
                    error = %error,
                    "could not resolve server name; keeping the known addresses"
                );
                let known = self.servers.iter().filter(|it| it.address == *address);
                known.map(|server| server.socket).collect()
            });
            list.extend(sockets.into_iter().map(|socket| (address.clone(), socket)));
        }

        self.replace(list);
        self.resolved_at = Some(Instant::now());
        self.has_failure = false;
        self.is_resolving = false;
    }

    /// Returns whether the names have to be resolved.
    fn is_due(&self, now: Instant, refresh: Refresh) -> bool {
        let Some(resolved_at) = self.resolved_at else {
            return true;
        };
        let age = now.saturating_duration_since(resolved_at);
        self.is_resolving
            || (self.has_failure && age >= RESOLVE_AFTER_FAILURE)
            || (refresh == Refresh::Periodic && age >= RESOLVE_INTERVAL)
    }

    /// Replaces the list of the registry's servers, as after a DNS lookup. Each item of `list` is a
    /// configured address and one socket address that it resolves to. A server that was in the old
    /// list keeps its ID, and with it its connections, as well as its ranking.
    fn replace(&mut self, list: Vec<(Address, Option<SocketAddr>)>) {
        let mut servers: Vec<Arc<Server>> = Vec::with_capacity(list.len());
        let mut old_positions = Vec::with_capacity(list.len());

        for (address, socket) in list {
            // Two names may resolve to one address, which is one server.
            let is_duplicate = servers.iter().any(|server| {
                (socket.is_some() && server.socket == socket) || server.is_at(&address, socket)
            });
            if is_duplicate {
                continue;
            }

            let old_position = self
                .servers
                .iter()
                .position(|server| server.is_at(&address, socket));
            old_positions.push(old_position);

            if let Some(position) = old_position {
                servers.push(Arc::clone(&self.servers[position]));
            } else {
                self.last_id += 1;
                servers.push(Arc::new(Server::new(self.last_id, address, socket)));
            }
        }

        // The ranking identifies servers by their position, which may have changed.
        if self.servers.is_empty() {
            self.ranking = ServerRanking::new(servers.len());
        } else {
            self.ranking.carry_over(&old_positions);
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
        servers.order().iter().map(ToString::to_string).collect()
    }

    #[tokio::test]
    async fn a_name_stands_for_all_its_addresses() {
        let servers = Servers::new(
            vec![address("10.0.0.1:1"), address("localhost:8500")],
            Some(Resolver::System),
        );
        assert_eq!(
            sockets(&servers),
            ["10.0.0.1:1", "localhost:8500"],
            "nothing was resolved yet"
        );
        servers.refresh(Refresh::IfNeeded).await;
        let found = sockets(&servers);
        assert!(
            found.contains(&"localhost:8500 (127.0.0.1:8500)".to_owned()),
            "{found:?}"
        );
        assert!(!found.contains(&"localhost:8500".to_owned()), "{found:?}");
    }

    #[tokio::test]
    async fn a_name_that_cannot_be_resolved_stays_in_the_list() {
        let servers = Servers::new(vec![address("not..a.name:1")], Some(Resolver::System));
        servers.refresh(Refresh::IfNeeded).await;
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
        let second = servers.order().remove(1);
        servers.failed(&servers.order()[0]);
        assert_eq!(servers.order()[0].id, second.id);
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
