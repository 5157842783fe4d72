//! Connects to an endpoint that is registered with a host name: keeps its addresses current, and
//! tries them in turn.
//!
//! A name is looked up by the first call after its TTL, so an idle caller sends no queries. The lookup
//! runs in the background, however long the system takes. If it fails, the last addresses stay.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::host_name::{HostName, Lookup};
use crate::balance::{Balancer, PickGuard};
use crate::endpoint::{EndpointKey, Expected, Outcome};
use crate::net::{ConnectError, LOOKUP_TIMEOUT, Resolver};
use crate::snapshot::Member;

/// The shortest time between two lookups. It also applies after a failure, and where the TTL is
/// unknown.
const TTL_MIN: Duration = Duration::from_secs(1);
/// The longest, so that a mistaken TTL does not need a restart.
#[cfg(feature = "dns")]
const TTL_MAX: Duration = Duration::from_secs(60);
/// How long calls wait for a lookup before they use addresses whose TTL is over.
const REFRESH_WAIT: Duration = Duration::from_millis(250);
/// After this time a lookup is lost: its runtime stands still.
const LOOKUP_LOST: Duration = LOOKUP_TIMEOUT.saturating_add(TTL_MIN);
/// An attempt ends after so many silent addresses. Each takes a whole connect timeout.
const TIMEOUTS_MAX: u32 = 2;

/// The addresses that the attempts of one call have gone to.
#[derive(Default)]
pub(super) struct TriedAddresses {
    tried: Mutex<Vec<EndpointKey>>,
    /// How long the call is expected to be.
    pub(super) expected: Option<Expected>,
}

impl TriedAddresses {
    /// Opens a connection to an address of `endpoint`, if possible to one that the call has not
    /// tried. `chosen` has the guard of that address, also if the future is dropped meanwhile.
    pub(super) async fn connect<T, F: Future<Output = Result<T, ConnectError>>>(
        &self,
        balancer: &Balancer,
        endpoint: &Arc<Member>,
        chosen: &mut Option<Box<PickGuard>>,
        open: impl Fn(Arc<Member>) -> F,
    ) -> Result<T, ConnectError> {
        // An idle connection that was closed says nothing about its address.
        if let Some(earlier) = chosen.take() {
            earlier.release();
        }

        let name = HostName::of(endpoint, balancer);
        refresh(&name, endpoint).await;

        let mut unreachable = Vec::new();
        let mut timeouts = 0;
        let mut first_error = None;
        while timeouts < TIMEOUTS_MAX
            && let Some(picked) = self.pick_or_wait(&name, &unreachable).await
        {
            let address = Arc::clone(picked.member());
            *chosen = Some(Box::new(picked));
            let error = match open(address).await {
                Err(error @ ConnectError::Bound { .. }) => return Err(error),
                Err(error) => error,
                Ok(connection) => return Ok(connection),
            };

            if let Some(picked) = chosen.take() {
                unreachable.push(picked.key());
                picked.finish(Outcome::ConnectFailed);
            }
            timeouts += u32::from(matches!(error, ConnectError::Timeout { .. }));
            expire_early(&name);

            // The first error is that of the preferred address. A later one, such as a missing route
            // for IPv6, would hide it.
            first_error.get_or_insert(error);
        }

        Err(first_error.unwrap_or_else(|| unresolved(&name, endpoint)))
    }

    /// If no known address takes connections, the name may have moved: waits for a running lookup.
    async fn pick_or_wait(
        &self,
        name: &HostName,
        unreachable: &[EndpointKey],
    ) -> Option<PickGuard> {
        if let Some(picked) = self.pick(name, unreachable) {
            return Some(picked);
        }

        let lookup = name.lookup.lock().clone().filter(|it| it.error.is_none())?;
        _ = timeout_at(lookup.begun + LOOKUP_LOST, lookup.ended.cancelled()).await;
        self.pick(name, unreachable)
    }

    fn pick(&self, name: &HostName, unreachable: &[EndpointKey]) -> Option<PickGuard> {
        let mut tried = self.tried.lock();
        let picked = name.pick(&tried, unreachable, self.expected)?;
        tried.push(picked.key());
        Some(picked)
    }
}

/// Starts a lookup if the last one has expired, and waits for it as long as that is useful.
async fn refresh(name: &Arc<HostName>, endpoint: &Arc<Member>) {
    let lookup = current_lookup(name, endpoint);
    let wait = if !name.has_addresses() {
        LOOKUP_LOST
    } else if lookup.has_ttl && lookup.error.is_none() {
        REFRESH_WAIT
    } else {
        // Without a TTL, a quiet caller would wait at every call. Nor may an outage of the DNS slow
        // the calls down.
        return;
    };

    // After the timeout, the call goes on with what is known.
    _ = timeout_at(lookup.begun + wait, lookup.ended.cancelled()).await;
}

fn current_lookup(name: &Arc<HostName>, endpoint: &Arc<Member>) -> Lookup {
    let now = Instant::now();
    let mut latest = name.lookup.lock();
    if let Some(lookup) = latest.as_ref().filter(|lookup| now < lookup.expires) {
        return lookup.clone();
    }

    let earlier = latest.take();
    let lookup = Lookup {
        begun: now,
        ended: CancellationToken::new(),
        expires: now + LOOKUP_LOST,
        has_ttl: earlier.as_ref().is_some_and(|earlier| earlier.has_ttl),
        error: earlier.and_then(|earlier| earlier.error),
    };

    // A task of its own, because other calls wait for it too.
    let running = RunningLookup {
        name: Arc::clone(name),
        begun: now,
    };
    let started = latest.insert(lookup).clone();
    // A runtime that is shutting down drops the task at once, which takes the lock.
    drop(latest);
    tokio::spawn(running.run(Arc::clone(endpoint)));
    started
}

/// The task of a lookup. When it is dropped, also with its runtime, the calls stop waiting.
struct RunningLookup {
    name: Arc<HostName>,
    begun: Instant,
}

impl RunningLookup {
    async fn run(self, member: Arc<Member>) {
        let host = member.endpoint().host();
        let addresses = match Resolver::System
            .resolve(host, member.endpoint().port())
            .await
        {
            Ok(addresses) => addresses,
            Err(error) => return self.note_failure(host, &error),
        };

        self.update(|lookup| {
            if lookup.error.take().is_some() {
                info!(host, "the host name resolves again");
            }
            self.name.set_addresses(&addresses);
            end(lookup);
        });

        // No call waits for this.
        #[cfg(feature = "dns")]
        {
            let ttl = Resolver::System.ttl(host, &addresses).await;
            self.update(|lookup| {
                lookup.has_ttl = ttl.is_some();
                if let Some(ttl) = ttl {
                    lookup.expires = Instant::now() + ttl.clamp(TTL_MIN, TTL_MAX);
                }
            });
        }
    }

    fn note_failure(&self, host: &str, error: &std::io::Error) {
        self.update(|lookup| {
            // Without addresses, the calls fail with this error.
            if lookup.error.is_none() && self.name.has_addresses() {
                warn!(host, %error, "could not resolve the host name; keeping its last addresses");
            }
            lookup.error = Some(error.to_string().into());
        });
    }

    /// Changes this lookup, unless a later one has taken its place.
    fn update(&self, change: impl FnOnce(&mut Lookup)) {
        let mut latest = self.name.lookup.lock();
        if let Some(lookup) = latest.as_mut().filter(|it| it.begun == self.begun) {
            change(lookup);
        }
    }
}

impl Drop for RunningLookup {
    fn drop(&mut self) {
        self.update(end);
    }
}

/// Wakes the calls that wait for a lookup, and lets the next one begin after the shortest time.
fn end(lookup: &mut Lookup) {
    if !lookup.ended.is_cancelled() {
        lookup.expires = Instant::now() + TTL_MIN;
        lookup.ended.cancel();
    }
}

/// An address that takes no connection may have been replaced before the end of its TTL.
fn expire_early(name: &HostName) {
    if let Some(lookup) = &mut *name.lookup.lock()
        && lookup.ended.is_cancelled()
    {
        lookup.expires = lookup.expires.min(lookup.begun + TTL_MIN);
    }
}

fn unresolved(name: &HostName, endpoint: &Member) -> ConnectError {
    let latest = name.lookup.lock();
    let reason = latest.as_ref().and_then(|lookup| lookup.error.as_deref());
    let reason = reason.unwrap_or("the lookup did not end");
    ConnectError::Tcp {
        authority: endpoint.endpoint().authority().to_owned(),
        source: std::io::Error::other(format!("resolving its name: {reason}")),
    }
}
