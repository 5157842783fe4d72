//! Applies the rate limits of a service at the caller, for instances that cannot do so themselves.
//!
//! Callers do not share their buckets, so several of them together may still exceed a limit.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use callboard_proto::api::decode::Unknown;
use parking_lot::Mutex;
use serde_json::Value;

use super::caller_intentions::lower_case;
use crate::balance::Balancer;
use crate::endpoint::Endpoint;
use crate::route::limits::{Buckets, Limits};
use crate::route::{CallView, Entries};

/// The limits of all services that have any, by their lower-case names.
#[derive(Default)]
pub(super) struct CallerLimits(ArcSwap<HashMap<String, Arc<Limited>>>);

struct Limited {
    /// The value of `RateLimits`.
    written: Value,
    limits: Limits,
    /// By the address of an instance.
    buckets: Mutex<HashMap<Box<str>, Buckets>>,
}

impl CallerLimits {
    /// Takes the limits of the services whose entries have `changed`. Limits that are the same keep
    /// their buckets.
    pub(super) fn update(&self, entries: &Entries, changed: &BTreeSet<String>) {
        let before = self.0.load();
        let mut services = Cow::Borrowed(&**before);
        for service in changed {
            let defaults = entries.defaults(service);
            let written = defaults.and_then(|it| it.rate_limits.as_ref());
            if written == before.get(service).map(|it| &it.written) {
                continue;
            }

            // The instances that enforce an invalid entry log it.
            match written.and_then(Limited::new) {
                Some(limited) => services.to_mut().insert(service.clone(), limited),
                None => services.to_mut().remove(service),
            };
        }

        if let Cow::Owned(services) = services {
            self.0.store(Arc::new(services));
        }
    }

    /// Counts a request to an endpoint of `balancer`, and returns whether it may be sent.
    pub(super) fn admit(
        &self,
        service: &str,
        (balancer, endpoint): (&Balancer, &Endpoint),
        call: &CallView<'_>,
    ) -> bool {
        let services = self.0.load();
        if services.is_empty() {
            return true;
        }
        let Some(limited) = services.get(&*lower_case(service)) else {
            return true;
        };

        let mut buckets = limited.buckets.lock();
        if let Some(known) = buckets.get(endpoint.authority()) {
            return limited.limits.take(known, call);
        }

        // A new instance is the occasion to forget those that have left.
        let snapshot = balancer.snapshot();
        if buckets.len() > 2 * snapshot.members().len() {
            let members = snapshot.members().iter();
            let present: Vec<&str> = members.map(|it| it.endpoint().authority()).collect();
            buckets.retain(|authority, _| present.contains(&&**authority));
        }
        let new = buckets.entry(endpoint.authority().into());
        limited
            .limits
            .take(new.or_insert_with(|| limited.limits.buckets()), call)
    }
}

impl Limited {
    fn new(written: &Value) -> Option<Arc<Self>> {
        let limits = Limits::parse(written, Unknown::Ignore).ok()?;
        (!limits.is_empty()).then(|| {
            Arc::new(Self {
                written: written.clone(),
                limits,
                buckets: Mutex::default(),
            })
        })
    }
}
