//! The TCP side of gossip: responds to requests for member lists and keyring operations, and takes
//! the datagrams that UDP does not deliver.

use std::sync::Arc;
use std::time::Duration;

use callboard_consensus::long_work;
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::handle::Gossip;
use super::keyring_operation;
use super::member_info::MemberInfo;
use super::member_list::Member;
use super::push_pull::{self, DUPLICATE_IDENTITY, Request, Response};
use super::task::{MergeRefusal, TaskRequest};
use crate::descriptors::{Descriptor, Purpose};
use crate::sockets::Listener;

/// The maximum number of connections at a time; further ones wait.
const CONNECTIONS_MAX: usize = 64;
/// The pause after a failed accept.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// How long a member may take to show that it holds an identity.
const HOLDER_RESPONSE_MAX: Duration = Duration::from_secs(1);

/// Accepts gossip connections over TCP and serves each in a task of its own, until stopped.
pub(super) async fn run(gossip: Gossip, listener: Box<dyn Listener>, stop: CancellationToken) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        // The wait for a permit is raced against `stop` too, because silent connections can hold
        // all permits for seconds.
        let admitted = async {
            let accepted = listener.accept().await;
            (accepted, permits.clone().acquire_owned().await)
        };
        let (accepted, permit) = tokio::select! {
            () = stop.cancelled() => return,
            admitted = admitted => admitted,
        };
        let Ok(permit) = permit else {
            return;
        };

        match accepted {
            Ok((stream, from)) => {
                // If the budget of file descriptors is used up, the connection is dropped;
                // `Descriptor::take` logs that.
                let Ok(descriptor) = Descriptor::take(Purpose::FromNode) else {
                    continue;
                };
                let gossip = gossip.clone();
                tokio::spawn(async move {
                    let served =
                        push_pull::serve(&gossip.keyring, &gossip.statements, stream, |request| {
                            answer(&gossip, request)
                        })
                        .await;
                    if let Err(error) = served {
                        debug!(
                            error = &error as &dyn std::error::Error,
                            %from,
                            "gossip request over TCP failed"
                        );
                    }
                    // Naming them moves both into the task, so that they last as long as it.
                    drop((permit, descriptor));
                });
            }
            Err(error) => {
                warn!(
                    error = &error as &dyn std::error::Error,
                    "accepting a gossip connection failed; retrying"
                );
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// Finds another running member with the identity of a node. A member that does not respond has
/// probably restarted at another address.
async fn identity_holder(gossip: &Gossip, node: &MemberInfo) -> Option<MemberInfo> {
    let members = gossip.members();
    let same = |known: &&Member| {
        let known = &known.info;
        (known.raft_id == node.raft_id || known.node_id == node.node_id)
            && known.gossip != node.gossip
    };

    let holder = members
        .iter()
        .filter(|member| member.is_up())
        .find(same)?
        .info
        .clone();
    if holder.name.eq_ignore_ascii_case(&gossip.name) {
        return Some(holder);
    }

    // Another member may have the address by now, so the response must come from the holder.
    let request = Request::PushPull(Box::new(gossip.cluster_state().await.ok()?));
    let response = gossip.ask(holder.gossip, &request);
    let Response::State(state) = tokio::time::timeout(HOLDER_RESPONSE_MAX, response)
        .await
        .ok()?
        .ok()?
    else {
        return None;
    };
    (state.sender.raft_id == holder.raft_id && state.sender.node_id == holder.node_id)
        .then_some(holder)
}

/// Responds to a gossip request over TCP: merges the member list of the caller and returns that of
/// this node, applies an operation to the keyring, or passes a datagram on.
async fn answer(gossip: &Gossip, request: Request) -> Response {
    let stopping = || Response::Refused("the control node is stopping".to_owned());
    match request {
        Request::PushPull(theirs) => {
            let member = theirs.sender.name.clone();
            let address = theirs.sender.gossip;
            let refused = |reason: String| {
                warn!(
                    member,
                    %address,
                    reason,
                    "refused a node that wants to exchange member lists"
                );
                Response::Refused(reason)
            };

            // A second node with the identity of a running member is refused: a copied data
            // directory would otherwise let two nodes vote as one.
            if let Some(holder) = identity_holder(gossip, &theirs.sender).await {
                return refused(format!(
                    "{DUPLICATE_IDENTITY}, {}, is in use by member {} at {}; if its data \
                     directory is a copy, delete it",
                    theirs.sender.node_id, holder.name, holder.gossip
                ));
            }

            let (answer, merged) = oneshot::channel();
            if gossip
                .request(TaskRequest::MergeState(theirs, answer))
                .await
                .is_err()
            {
                return stopping();
            }
            match merged.await {
                Ok(Ok(state)) => Response::State(Box::new(state)),
                Ok(Err(MergeRefusal {
                    reason,
                    introduction,
                })) => {
                    let refusal = refused(reason);
                    introduction.map_or(refusal, Response::State)
                }
                Err(_) => stopping(),
            }
        }
        Request::Keys { operation, key } => {
            // A change is synced to disk, which must not hold up the heartbeats on this thread.
            long_work(|| keyring_operation::apply(&gossip.keyring, operation, &key))
                .map_or_else(Response::Refused, Response::Keys)
        }
        Request::Datagram(datagram) => {
            let received = gossip.request(TaskRequest::Datagram(datagram)).await;
            received.map_or_else(|_stopping| stopping(), |()| Response::Received)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::SocketAddr;
    use std::pin::pin;

    use callboard_consensus::transport::BoxFuture;
    use callboard_proto::coordinate::Coordinate;
    use futures_util::FutureExt as _;
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::gossip::keyring::{Keyring, KeyringOptions};
    use crate::gossip::statement::Statements;
    use crate::sockets::{Stream, TcpDialer};

    /// Always has another connection.
    struct Crowded;

    impl Listener for Crowded {
        fn port(&self) -> u16 {
            0
        }

        fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
            let stream: Box<dyn Stream> = Box::new(tokio::io::empty());
            let from = SocketAddr::from(([127, 0, 0, 1], 0));
            Box::pin(std::future::ready(Ok((stream, from))))
        }
    }

    #[tokio::test]
    async fn a_stop_does_not_wait_for_a_free_connection() {
        let gossip = Gossip {
            requests: mpsc::channel(1).0,
            members: watch::channel(Arc::default()).1,
            coordinate: watch::channel(Coordinate::default()).1,
            displacement: Default::default(),
            keyring: Arc::new(Keyring::open(KeyringOptions::default()).unwrap()),
            statements: Statements::new(1, 1),
            dialer: Arc::new(TcpDialer),
            name: "one".into(),
            port: 0,
        };
        let stop = CancellationToken::new();
        let serving = run(gossip, Box::new(Crowded), stop.clone());
        let mut serving = pin!(tokio::task::coop::unconstrained(serving));

        // The test never yields, so the tasks of the connections keep their permits.
        assert!(serving.as_mut().now_or_never().is_none());
        stop.cancel();
        assert!(serving.now_or_never().is_some());
    }
}
