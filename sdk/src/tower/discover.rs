//! The endpoints of a watch as tower's `Discover`, for load balancers of other crates.
//!
//! A stream of insertions and removals of endpoints that may be called. Only the differences
//! between two snapshots are reported, so that a balancer keeps its statistics of the other
//! endpoints. Suitable for `tower::balance::p2c`.

use std::collections::{HashSet, VecDeque};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use tower::discover::Change;

use crate::endpoint::{Endpoint, EndpointKey};
use crate::error::Error;
use crate::snapshot::{Member, Snapshot};
use crate::watch::Watch;

/// Reports new and removed endpoints, and builds a service for each new one. Ends when the client
/// of the watch is shut down.
///
/// ```
/// use callboard::watch::Catalog;
/// use callboard::balance::Endpoint;
/// use callboard::tower::Discovery;
/// use tower::balance::p2c::Balance;
/// use tower::load::Constant;
/// use tower::{ServiceExt, service_fn};
///
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// let catalog = Catalog::fixed([("users", [Endpoint::new("users-1", "127.0.0.1", 8080)])]);
/// let discovery = Discovery::new(catalog.watch("users"), |endpoint: &Endpoint| {
///     let id = endpoint.id().to_owned();
///     let reply = move |request: u32| {
///         std::future::ready(Ok::<_, std::io::Error>(format!("{id}: {request}")))
///     };
///     Constant::new(service_fn(reply), 1)
/// });
/// assert_eq!(
///     Balance::new(discovery).oneshot(7).await.unwrap(),
///     "users-1: 7"
/// );
/// # });
/// ```
pub struct Discovery<F> {
    make: F,
    known: HashSet<EndpointKey>,
    pending: VecDeque<Report>,
    next: Next,
}

type Next = Pin<Box<dyn Future<Output = (Watch, Result<Arc<Snapshot>, Error>)> + Send>>;

/// Pending reports; never more than the endpoints of two snapshots.
enum Report {
    Added(Arc<Member>),
    Removed(EndpointKey),
}

impl<S, F: FnMut(&Endpoint) -> S> Discovery<F> {
    /// Follows a watch. `make` is called for each new endpoint, and again when its address changes.
    #[must_use]
    pub fn new(watch: Watch, make: F) -> Self {
        let snapshot = watch.snapshot();
        let mut discovery = Self {
            make,
            known: HashSet::new(),
            pending: VecDeque::new(),
            next: Box::pin(changed(watch)),
        };
        discovery.compare(&snapshot);
        discovery
    }
}

impl<F> Discovery<F> {
    /// Queues the differences between the known endpoints and those of a snapshot.
    fn compare(&mut self, snapshot: &Snapshot) {
        let current: HashSet<EndpointKey> = snapshot
            .eligible()
            .map(|(_, member)| member.stats().key())
            .collect();

        for key in self.known.difference(&current) {
            self.pending.push_back(Report::Removed(*key));
        }
        for (_, member) in snapshot.eligible() {
            if !self.known.contains(&member.stats().key()) {
                self.pending.push_back(Report::Added(Arc::clone(member)));
            }
        }
        self.known = current;
    }
}

async fn changed(mut watch: Watch) -> (Watch, Result<Arc<Snapshot>, Error>) {
    let changed = watch.changed().await;
    (watch, changed)
}

impl<S, F: FnMut(&Endpoint) -> S + Unpin> Stream for Discovery<F> {
    type Item = Result<Change<EndpointKey, S>, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            // The pending reports are delivered before the next snapshot is compared, so they
            // cannot accumulate.
            match this.pending.pop_front() {
                Some(Report::Added(member)) => {
                    let service = (this.make)(member.endpoint());
                    return Poll::Ready(Some(Ok(Change::Insert(member.stats().key(), service))));
                }
                Some(Report::Removed(key)) => return Poll::Ready(Some(Ok(Change::Remove(key)))),
                None => {}
            }

            let (watch, changed) = ready!(this.next.as_mut().poll(cx));
            this.next = Box::pin(self::changed(watch));
            match changed {
                Ok(snapshot) => this.compare(&snapshot),
                // Every later poll fails in the same way.
                Err(_) => return Poll::Ready(None),
            }
        }
    }
}

impl<F> fmt::Debug for Discovery<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = self.known.len();
        let pending = self.pending.len();
        f.debug_struct("Discovery")
            .field("endpoints", &known)
            .field("pending", &pending)
            .finish_non_exhaustive()
    }
}
