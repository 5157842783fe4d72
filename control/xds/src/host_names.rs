//! Resolves the host names of instances, because gRPC and Envoy take only IP addresses as endpoints.
//!
//! Resources are built from the last results, without waiting. The lookups run as one of their
//! triggers, which fires when a result differs.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::text::Text;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use crate::remote::Triggers;

/// How long the result of a lookup is used.
const FRESH_FOR: Duration = Duration::from_secs(5);
/// How long a new client waits for the first results, so that it gets no empty list.
const FIRST_WAIT: Duration = Duration::from_secs(2);
/// The maximum number of lookups at a time for one feed. Each takes a thread.
const LOOKUPS_MAX: usize = 8;

struct Host {
    first_seen: Instant,
    looked_up: Option<Instant>,
    address: Option<IpAddr>,
}

/// A host, and its address in the resources.
type UsedHost = (Arc<Mutex<Host>>, Option<IpAddr>);

/// The host names in one build of a feed's resources.
#[derive(Default)]
pub(crate) struct HostNames(HashMap<Text, UsedHost>);

impl HostNames {
    /// The IP address for the address of an instance, as far as it is known. `before` has the names
    /// of the last build.
    pub(crate) fn address(&mut self, text: &Text, before: Option<&HostNames>) -> Option<IpAddr> {
        if let Ok(address) = text.parse() {
            return Some(address);
        }
        if text.is_empty() {
            return None;
        }

        let (_, address) = self.0.entry(text.clone()).or_insert_with(|| {
            let host = match before.and_then(|before| before.0.get(text)) {
                Some((host, _)) => host.clone(),
                None => Arc::new(Mutex::new(Host {
                    first_seen: Instant::now(),
                    looked_up: None,
                    address: None,
                })),
            };
            let address = host.lock().address;
            (host, address)
        });
        *address
    }

    /// Has the resources built again when an address changes. Returns whether a new client should
    /// wait for that.
    pub(crate) fn follow(&self, triggers: &mut Triggers) -> bool {
        if self.0.is_empty() {
            return false;
        }

        let is_awaited = self.0.values().any(|(host, used)| {
            let host = host.lock();
            let is_pending = host.looked_up.is_none() || host.address.is_some();
            used.is_none() && is_pending && host.first_seen.elapsed() < FIRST_WAIT
        });
        if is_awaited {
            triggers.after(FIRST_WAIT);
        }

        let hosts = self.0.clone();
        triggers.when(async move {
            loop {
                let lookups = stream::iter(hosts.clone());
                lookups
                    .for_each_concurrent(LOOKUPS_MAX, |(name, (host, _))| look_up(name, host))
                    .await;
                let has_changed = |(host, used): &UsedHost| host.lock().address != *used;
                if is_awaited || hosts.values().any(has_changed) {
                    return;
                }
                tokio::time::sleep(FRESH_FOR).await;
            }
        });
        is_awaited
    }
}

/// Looks a name up if its result is old. After a failure the last address stays, because the
/// instance may well be serving.
async fn look_up(name: Text, host: Arc<Mutex<Host>>) {
    let looked_up = host.lock().looked_up;
    if looked_up.is_some_and(|at| at.elapsed() < FRESH_FOR) {
        return;
    }
    let found = tokio::net::lookup_host((&*name, 0)).await;

    let mut host = host.lock();
    host.looked_up = Some(Instant::now());
    match found {
        // One address keeps the weight of the instance. It stays for as long as the name has it.
        Ok(found) => {
            let addresses = found.map(|socket| socket.ip());
            host.address =
                addresses.min_by_key(|address| (Some(*address) != host.address, *address));
        }
        Err(error) if looked_up.is_none() => warn!(
            host = &*name,
            error = &error as &dyn std::error::Error,
            "could not resolve the host name of an instance for xDS clients; retrying"
        ),
        // The first failure is logged, or the name has an address.
        Err(_repeated) => {}
    }
}
