//! Which instance owns each key, as a function of one snapshot alone.
//!
//! A balancer also looks at what only its own process knows: zone, subset, slow start and
//! ejections. Processes that divide work among them must agree, so none of that counts here.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use callboard_proto::api::agent::OWNER_META;

use super::counter::PickCounter;
use super::endpoint_set::EndpointSet;
use super::picker::{PickContext, Picker};
use super::policy::Policy;
use super::request::PickRequest;
use crate::endpoint::Endpoint;
use crate::snapshot::Snapshot;

/// The owners of all keys at one moment. It never changes, and is cheap to clone.
///
/// Keys are divided by [`Policy::DX_HASH`] among the passing and warning instances, by their
/// weights. Every process with the same snapshot gets the same owners. Asking is no call, and
/// appears in no statistics. [`crate::watch::Ownership`] follows the registry.
#[derive(Clone)]
pub struct Owners {
    set: EndpointSet,
    /// None when no instance can own a key.
    picker: Option<Arc<dyn Picker>>,
}

impl Owners {
    pub(crate) fn new(snapshot: Arc<Snapshot>) -> Self {
        let set = EndpointSet::whole(snapshot);
        let unused_seed = 0;
        let picker = Policy::DX_HASH.build(&set, unused_seed).map(Arc::from);
        Self { set, picker }
    }

    /// Returns the instance that owns a key; none while the service has no healthy instance.
    /// [`crate::Registered::owns`] tells whether that is this process.
    #[must_use]
    pub fn of(&self, key: impl AsRef<[u8]>) -> Option<&Endpoint> {
        // Only a request without a key takes a turn.
        let turns = AtomicU64::new(0);
        let mut context = PickContext::unfiltered(PickCounter::exclusive(&turns));

        let request = PickRequest::key(key.as_ref());
        let picker = self.picker.as_ref()?;
        let position = picker.pick(&self.set, &request, &mut context)?;
        Some(self.snapshot().member(position)?.endpoint())
    }

    /// Returns the snapshot from which the owners follow.
    #[must_use]
    pub fn snapshot(&self) -> &Arc<Snapshot> {
        self.set.snapshot()
    }

    /// Reports whether both give every key to the same process at the same address.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        self.holders().eq(other.holders())
    }

    fn holders(&self) -> impl Iterator<Item = Holder<'_>> {
        self.set.ordered().map(|(_, weight, member)| {
            let endpoint = member.endpoint();
            Holder {
                identity: endpoint.identity(),
                authority: endpoint.authority(),
                process: endpoint.meta().get(OWNER_META).map(String::as_str),
                slots: [endpoint.slot(), endpoint.former_slot],
                weight,
            }
        })
    }
}

/// What matters of an instance that owns keys.
#[derive(PartialEq)]
struct Holder<'a> {
    identity: (&'a str, &'a str),
    authority: &'a str,
    process: Option<&'a str>,
    slots: [Option<u32>; 2],
    weight: u32,
}

impl fmt::Debug for Owners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Owners")
            .field("service", self.snapshot().service())
            .field("index", &self.snapshot().index())
            .field("instances", &self.set.len())
            .finish()
    }
}
