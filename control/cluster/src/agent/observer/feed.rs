//! Keeps a client agent's excerpt of the registry current, and tells the other parts of the node
//! which server leads.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use callboard_consensus::{Peer, Role, Status};
use callboard_proto::acl::rows::MANAGEMENT;
use callboard_registry::{Excerpt, Registry};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::reach::Reach;
use crate::acl::Secret;
use crate::feed::message::{ExcerptRequest, ExcerptResponse, KnownState};
use crate::feed::state::{Feed, Latest, TOKENS_MAX};
use crate::feed::stored::Stored;
use crate::handle::Cluster;
use crate::rpc::{RequestError, decode, encode};
use crate::upkeep::cut_off::CUT_OFF_AFTER;

/// How long a server may wait for a change. A server that hangs is noticed [`ANSWER_MAX`] later.
const WAIT: Duration = Duration::from_millis(1500);
/// How long a server may take beyond the wait.
const ANSWER_MAX: Duration = Duration::from_millis(1500);
/// The pause after all servers failed.
const RETRY: Duration = Duration::from_millis(100);
/// The pause between two servers while several are cut off.
const SEARCH_PAUSE: Duration = Duration::from_millis(500);
/// How long all servers must be unreachable before the agent follows servers of another cluster,
/// which may replace servers whose data is lost.
const LEAVE_AFTER: Duration = Duration::from_secs(3);
/// The longest silence of the leader with which a server still counts as being in contact.
const SILENCE_MAX: Duration = Duration::from_millis(2500);

/// Whether a server that responded is of use.
enum ServerContact {
    /// It has a leader, or an election has just begun.
    InContact,
    CutOff,
}

/// What [`Feed::follow`] remembers from one request to the next.
struct FollowState {
    /// The requests that have failed in a row.
    failures: usize,
    /// The server whose use was last logged.
    connected: Option<SocketAddr>,
    /// When any server last responded.
    last_response: Instant,
    /// Whether the agent has left its cluster since.
    has_left_cluster: bool,
    /// The servers that responded without a leader, since the last one with a leader.
    cut_off: BTreeSet<SocketAddr>,
}

impl FollowState {
    fn record_response(&mut self) {
        self.failures = 0;
        self.last_response = Instant::now();
        self.has_left_cluster = false;
    }

    /// Stays with a server that has a leader.
    fn settle_on(&mut self, server: Option<SocketAddr>, cluster: &Cluster) {
        // Requests that still wait at the cut-off servers start again at this one.
        for other in std::mem::take(&mut self.cut_off) {
            if Some(other) != server {
                cluster.forwarder.client.disconnect(other);
            }
        }

        if self.connected != server {
            info!(
                server = server.map(tracing::field::display),
                "asking a server for this client agent"
            );
            self.connected = server;
        }
    }
}

/// Runs until stopped.
pub(crate) async fn run(cluster: Cluster, feed: Arc<Feed>, stop: CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = feed.follow(&cluster) => {}
        () = feed.catch_up(&cluster) => {}
        () = feed.store_changes() => {}
    }
}

impl Feed {
    /// Keeps this client agent's excerpt (its part of the registry) current by long polls to one
    /// server. Moves to another server when that one fails or is cut off from the leader.
    async fn follow(&self, cluster: &Cluster) {
        let mut state = FollowState {
            failures: 0,
            connected: None,
            last_response: Instant::now(),
            has_left_cluster: false,
            cut_off: BTreeSet::new(),
        };
        let mut reach = Reach::default();

        loop {
            let up = cluster.servers_up();
            let server = self.servers.choose(&up, Instant::now());
            let asked = match server {
                Some(server) => self.ask(cluster, server, WAIT, 0).await,
                None => Err("no server is known".to_owned()),
            };

            // `reach` reports when this agent is cut off from the servers. If gossip finds none of
            // them up, a failure is no sign of that, so it is not counted.
            let failure = asked.as_ref().err().filter(|_| !up.is_empty());
            reach.record(failure, cluster).await;

            match (asked, server) {
                (Ok(ServerContact::CutOff), Some(server)) => {
                    state.record_response();
                    debug!(%server, "a server has no leader; asking another one");
                    self.servers.failed(server, Instant::now());
                    // If no server has a leader, the agent must not spin between them.
                    if !state.cut_off.is_empty() {
                        tokio::time::sleep(SEARCH_PAUSE).await;
                    }
                    state.cut_off.insert(server);
                }
                (Ok(_), _) => {
                    state.record_response();
                    state.settle_on(server, cluster);
                }
                (Err(reason), server) => {
                    debug!(
                        server = server.map(tracing::field::display),
                        reason, "a server did not respond to this client agent"
                    );
                    if let Some(server) = server {
                        self.servers.failed(server, Instant::now());
                        cluster.forwarder.client.disconnect(server);
                    }

                    state.failures += 1;

                    // Until each server had its turn, the next one is asked at once.
                    if state.failures >= up.len() {
                        self.all_servers_failed(cluster, &mut state, &reason).await;
                    }
                }
            }
        }
    }

    /// Reports that there is no leader. After a while, the agent also becomes free to follow
    /// another cluster.
    async fn all_servers_failed(&self, cluster: &Cluster, state: &mut FollowState, reason: &str) {
        if state.connected.take().is_some() {
            warn!(reason, "no server responds; serving the last known state");
        }
        self.lose_leader(cluster);

        if !state.has_left_cluster && state.last_response.elapsed() > LEAVE_AFTER {
            state.has_left_cluster = true;
            info!(
                "no server of the cluster responds; this client agent follows the next one that does"
            );
            self.forget(cluster);
            cluster.gossip.set_cluster("").await;
        }
        tokio::time::sleep(RETRY).await;
    }

    /// Asks the leader whenever the agent has to show a write that its excerpt lacks. The other
    /// servers apply a write a little later.
    async fn catch_up(&self, cluster: &Cluster) {
        let mut wanted = self.wanted.subscribe();
        loop {
            let index = match wanted
                .wait_for(|index| *index > self.latest.lock().seen.log_index)
                .await
            {
                Ok(index) => *index,
                // The channel cannot close, because `self` owns the sender.
                Err(_) => return,
            };
            if let Err(reason) = self.ask_leader(cluster, index).await {
                debug!(
                    reason,
                    "asking the leader for the effect of a write failed; retrying"
                );
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    async fn ask_leader(&self, cluster: &Cluster, log_index: u64) -> Result<(), String> {
        let leader = cluster
            .forwarder
            .remote_leader()
            .ok_or("no leader is known")?;
        let detour = &cluster.forwarder.client.detour;
        let server = detour.to(leader.address).unwrap_or(leader.address);
        let asked = self.ask(cluster, server, Duration::ZERO, log_index).await;
        asked.map(drop).inspect_err(|_| detour.doubt())
    }

    /// Includes a token in the excerpt, if it exists.
    pub(super) async fn learn(&self, cluster: &Cluster, token: &Secret) {
        let version = {
            let mut tokens = self.tokens.lock();
            if !tokens.used.contains(&token.hash()) {
                if tokens.used.len() >= TOKENS_MAX {
                    tokens.used.pop_front();
                }
                tokens.used.push_back(token.hash());
                tokens.version += 1;
            }
            tokens.version
        };
        loop {
            match self.ask_leader(cluster, 0).await {
                Ok(()) if self.latest.lock().tokens >= version => return,
                Ok(()) => {}
                Err(reason) => {
                    debug!(reason, "asking the leader for a token failed; retrying");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    /// Asks a server for the changes of this client agent's excerpt (its part of the registry), and
    /// applies them. The server first catches up to `log_index`, and then waits up to `wait` for a
    /// change. Returns whether the server has been without a leader for `CUT_OFF_AFTER`.
    async fn ask(
        &self,
        cluster: &Cluster,
        server: SocketAddr,
        wait: Duration,
        log_index: u64,
    ) -> Result<ServerContact, String> {
        // The excerpt has only the tokens that the request names: those that clients have used,
        // and the agent's own.
        let (mut tokens, tokens_version) = {
            let tokens = self.tokens.lock();
            (
                tokens.used.iter().copied().collect::<Vec<_>>(),
                tokens.version,
            )
        };
        tokens.extend(cluster.shared.tokens.hashes());

        let known = self.latest.lock().seen;
        let seen = KnownState {
            log_index: known.log_index.max(log_index),
            ..known
        };
        // A digest of 0 means that no excerpt has arrived yet. The server then sends all rows.
        let excerpt_version = (seen.digest != 0).then(|| cluster.registry().excerpt_version());
        let request = encode(&ExcerptRequest {
            tokens,
            seen,
            wait,
            version: excerpt_version,
        });

        let client = &cluster.forwarder.client;
        let body = client
            .ask(server, "/internal/excerpt", request, wait + ANSWER_MAX)
            .await;
        let body = body.map_err(|error| error.to_string())?;
        let body =
            decode::<Result<Vec<u8>, RequestError>>(&body)?.map_err(|error| error.to_string())?;
        let response = ExcerptResponse::decode(&body).map_err(|error| error.to_string())?;

        // The server knows no leader (id 0), and has not heard from one for too long.
        let is_cut_off = response.seen.leader == 0 && response.silence >= CUT_OFF_AFTER;
        self.apply_response(cluster, response, tokens_version)?;
        Ok(if is_cut_off {
            ServerContact::CutOff
        } else {
            ServerContact::InContact
        })
    }

    /// Publishes the excerpt (this client agent's part of the registry) and the Raft status that a
    /// server has sent. `tokens_version` is the version of the list of tokens in the request.
    fn apply_response(
        &self,
        cluster: &Cluster,
        response: ExcerptResponse,
        tokens_version: u64,
    ) -> Result<(), String> {
        let ExcerptResponse {
            seen,
            voters,
            silence,
            rows,
            changes,
        } = response;

        // Requests overlap, so a newer response may have been applied already.
        let mut latest = self.latest.lock();
        if seen.log_index < latest.seen.log_index || tokens_version < latest.tokens {
            return Ok(());
        }

        // After all servers were lost, a shorter log is accepted only from a cluster with a leader.
        if latest.lost_at.is_some_and(|index| seen.log_index < index) {
            if seen.leader == 0 {
                return Err(
                    "the server has no leader, and an older state than this agent".to_owned(),
                );
            }
            cluster
                .forwarder
                .shown
                .fetch_min(seen.log_index, Ordering::Relaxed);
        }

        // Writers wait until the status names the log index of their write, and then expect to see
        // it. So the excerpt is published before the status.
        let registry = match (rows, changes) {
            (Some(rows), _) => Some(Registry::from(
                Excerpt::decode(&rows).map_err(|error| error.to_string())?,
            )),
            (None, Some(changes)) if seen.digest != latest.seen.digest => {
                // If the changes do not fit, the next request asks for all rows.
                latest.seen.digest = 0;
                cluster.registry().with_excerpt_changes(changes)
            }
            (None, _) => None,
        };

        // `guarded` means that the cluster has access control, which the built-in management policy
        // shows. It is not known what has changed in a new excerpt, so `abandon` wakes all blocked
        // readers.
        let mut guard_changed = false;
        if let Some(registry) = registry {
            let guarded = registry.acl_policy(MANAGEMENT).is_some();
            guard_changed = self.guarded.swap(guarded, Ordering::AcqRel) != guarded;
            cluster.registry.store(Arc::new(registry));
            cluster.hub.abandon();
        } else if seen.digest != latest.seen.digest {
            // The request named another excerpt than the present one; the next response has the
            // rows.
            return Ok(());
        }

        // `silence` is the time since the server heard from the leader. A server that is cut off
        // must not make stale reads of this agent look fresh.
        if silence < SILENCE_MAX {
            cluster.forwarder.contact.record();
        }
        let voters: Vec<Peer> = voters.iter().map(Peer::from).collect();
        // The next start must know the voters, and whether access control is on, before any server
        // has responded.
        if guard_changed || voters != latest.voters {
            self.store(cluster, &voters);
        }

        // The agent has no log, so its status repeats what the server has applied.
        let status = Status {
            role: Role::Learner,
            term: seen.term,
            leader: voters.iter().find(|voter| voter.id == seen.leader).cloned(),
            last_log: seen.log_index,
            committed: seen.log_index,
            applied: seen.log_index,
            voters: voters.clone(),
            settled: true,
            ..Status::default()
        };
        *latest = Latest {
            seen,
            tokens: tokens_version,
            voters,
            lost_at: None,
        };
        cluster.forwarder.raft.observed(status);
        Ok(())
    }

    fn store(&self, cluster: &Cluster, servers: &[Peer]) {
        let servers = servers
            .iter()
            .map(|peer| (peer.id, peer.address.clone()))
            .collect();
        let guarded = self.guarded.load(Ordering::Acquire);
        self.stored.send_replace(Stored {
            id: cluster.node_id(),
            servers,
            guarded,
        });
    }

    /// Writes the file in the background: the disk may be slow.
    async fn store_changes(&self) {
        let mut changes = self.stored.subscribe();
        while changes.changed().await.is_ok() {
            let stored = changes.borrow_and_update().clone();
            if let Some(data_dir) = self.data_dir.clone()
                && let Err(error) =
                    tokio::task::spawn_blocking(move || stored.write(&data_dir)).await
            {
                debug!(
                    error = &error as &dyn std::error::Error,
                    "storing the identity was interrupted"
                );
            }
        }
    }

    /// Forgets the log index, because the log of another cluster may be shorter. Only a server with
    /// a leader can take the agent back to a lower one.
    fn forget(&self, cluster: &Cluster) {
        let mut latest = self.latest.lock();
        latest.lost_at = Some(
            latest
                .seen
                .log_index
                .max(cluster.forwarder.shown.load(Ordering::Relaxed)),
        );
        latest.seen = KnownState::default();
        self.wanted.send_replace(0);
    }

    fn lose_leader(&self, cluster: &Cluster) {
        let mut latest = self.latest.lock();
        latest.seen.leader = 0;
        cluster.forwarder.raft.observed(Status {
            leader: None,
            ..cluster.status()
        });
    }
}
