//! Follows the rate limits of one service in the registry, and keeps a copy in the cache directory.

use std::sync::Arc;

use arc_swap::ArcSwap;
use callboard_proto::Index;
use callboard_proto::api::decode::Unknown;
use serde_json::Value;
use tracing::{info, warn};

use crate::error::{Cause, chain};
use crate::route::limits::{Buckets, Limits};
use crate::watch::last_good_file::{LastGood, Store, Writer};
use crate::watch::{QueryLoop, Update};

/// The limits of this instance, with what requests have used of them.
#[derive(Debug, Default)]
pub(super) struct InForce {
    pub(super) limits: Limits,
    pub(super) buckets: Buckets,
}

/// Replaces the limits of a limiter.
pub(super) struct Follower {
    service: String,
    limits: Arc<ArcSwap<InForce>>,
    /// The value of `RateLimits` that is in effect.
    written: Value,
}

impl Follower {
    pub(super) fn new(service: &str, limits: Arc<ArcSwap<InForce>>) -> Self {
        Self {
            service: service.to_owned(),
            limits,
            written: Value::Null,
        }
    }

    /// Applies the limits that an earlier process has saved.
    pub(super) fn restore(&mut self, store: &Store) {
        match read_cached(store) {
            // These limits come from the cache file, so a change need not be saved.
            Ok(written) => _ = self.apply(written),
            Err(error) => {
                warn!(
                    service = self.service,
                    %error,
                    "could not read cached rate limits; ignoring them"
                );
            }
        }
    }

    /// Applies each change until the future is dropped.
    pub(super) async fn run(mut self, mut query: QueryLoop<Value>, cache: Option<Writer>) {
        let mut is_failing = false;
        loop {
            let update = query.next().await;
            let was_failing = is_failing;
            is_failing = matches!(update, Update::Failed(_));

            match update {
                Update::Changed(entry) => {
                    // A deleted entry removes the limits.
                    let written = entry.map_or(Value::Null, |entry| entry["RateLimits"].clone());
                    let has_changed = self.apply(written);
                    if has_changed && let Some(cache) = &cache {
                        cache.write(LastGood::now(Index::ZERO, self.written.to_string().into()));
                    }
                }
                // An outage is logged once.
                Update::Failed(error) if !was_failing => {
                    let error = chain(&error);
                    warn!(
                        service = self.service,
                        error, "could not read rate limits; keeping the previous ones"
                    );
                }
                Update::Failed(_) | Update::Unchanged => {}
            }
        }
    }

    /// Returns whether the limits were replaced. Unchanged ones keep their buckets.
    fn apply(&mut self, written: Value) -> bool {
        if written == self.written {
            return false;
        }

        // A newer control node may know more fields.
        match Limits::parse(&written, Unknown::Ignore) {
            Ok(limits) => {
                info!(service = self.service, limits = %written, "rate limits applied");
                let buckets = limits.buckets();
                self.limits.store(Arc::new(InForce { limits, buckets }));
                self.written = written;
                true
            }
            Err(error) => {
                warn!(
                    service = self.service,
                    error = error.to_string(),
                    "invalid rate limits; keeping the previous ones"
                );
                false
            }
        }
    }
}

/// Returns the saved value of `RateLimits`; null if there is no file.
fn read_cached(store: &Store) -> Result<Value, Cause> {
    match store.load()? {
        Some(saved) => Ok(serde_json::from_slice(&saved.body)?),
        None => Ok(Value::Null),
    }
}
