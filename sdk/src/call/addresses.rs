//! Connects to an endpoint that is registered with a host name: keeps its addresses current, and
//! tries them in turn.
//!
//! A name is looked up by the first call after its TTL, so an idle caller sends no queries. If the
//! lookup fails, the last addresses stay.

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
const TTL_MAX: Duration = Duration::from_secs(60);
/// How long calls wait for a lookup before they use expired addresses.
const REFRESH_WAIT: Duration = Duration::from_millis(250);
/// After this time a lookup is lost: its runtime has ended or stands still.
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
            && let Some(picked) = self.pick(&name, &unreachable)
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
    } else if lookup.error.is_none() {
        REFRESH_WAIT
    } else {
        // An outage of the DNS must not slow the calls down.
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

    let lookup = Lookup {
        begun: now,
        ended: CancellationToken::new(),
        expires: now + LOOKUP_LOST,
        error: latest.take().and_then(|earlier| earlier.error),
    };
    // A task of its own, because other calls wait for it too.
    tokio::spawn(look_up(
        Arc::clone(name),
        Arc::clone(endpoint),
        lookup.clone(),
    ));
    latest.insert(lookup).clone()
}

async fn look_up(name: Arc<HostName>, member: Arc<Member>, mut lookup: Lookup) {
    let _ends = lookup.ended.clone().drop_guard();
    let host = member.endpoint().host();
    let resolved = Resolver::System
        .resolve(host, member.endpoint().port())
        .await;

    let mut latest = name.lookup.lock();
    let ttl = match resolved {
        Ok(resolved) => {
            if lookup.error.take().is_some() {
                info!(host, "the host name resolves again");
            }
            name.set_addresses(resolved.addresses);
            resolved.ttl.clamp(TTL_MIN, TTL_MAX)
        }
        Err(error) => {
            // Without addresses, the calls fail with this error.
            if lookup.error.is_none() && name.has_addresses() {
                warn!(host, %error, "could not resolve the host name; keeping its last addresses");
            }
            lookup.error = Some(error.to_string().into());
            TTL_MIN
        }
    };

    lookup.expires = Instant::now() + ttl;
    *latest = Some(lookup);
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
