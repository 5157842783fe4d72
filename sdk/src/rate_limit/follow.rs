//! Follows the rate limits of one service in the registry, and keeps a copy in the cache directory.

use std::sync::Arc;

use arc_swap::ArcSwap;
use callboard_proto::Index;
use callboard_proto::api::decode::Unknown;
use serde_json::Value;
use tracing::{info, warn};

use super::limits::Limits;
use crate::error::{Cause, chain};
use crate::watch::last_good_file::{LastGood, Store, Writer};
use crate::watch::{QueryLoop, Update};

/// Replaces the limits of a limiter.
pub(super) struct Follower {
    service: String,
    limits: Arc<ArcSwap<Limits>>,
    /// The value of `RateLimits` that is in effect.
    written: Value,
}

impl Follower {
    pub(super) fn new(service: &str, limits: Arc<ArcSwap<Limits>>) -> Self {
        Self {
            service: service.to_owned(),
            limits,
            written: Value::Null,
        }
    }

    /// Applies the limits that an earlier process has saved.
    pub(super) fn restore(&mut self, store: &Store) {
        let read = || -> Result<Value, Cause> {
            Ok(store
                .load()?
                .map_or(Ok(Value::Null), |saved| serde_json::from_slice(&saved.body))?)
        };
        match read() {
            Ok(written) => _ = self.apply(written),
            Err(error) => {
                warn!(
                    service = self.service,
                    %error,
                    "could not read cached rate limits; ignoring them"
                )
            }
        }
    }

    /// Applies each change until the future is dropped.
    pub(super) async fn run(mut self, mut query: QueryLoop<Value>, cache: Option<Writer>) {
        let mut failing = false;
        loop {
            let update = query.next().await;
            let was_failing = std::mem::replace(&mut failing, matches!(update, Update::Failed(_)));
            match update {
                Update::Changed(entry) => {
                    if self.apply(entry.map_or(Value::Null, |entry| entry["RateLimits"].clone()))
                        && let Some(cache) = &cache
                    {
                        cache.write(LastGood::now(Index::ZERO, self.written.to_string().into()));
                    }
                }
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
        match Limits::parse(&written, Unknown::Ignore) {
            Ok(limits) => {
                info!(service = self.service, limits = %written, "rate limits applied");
                self.limits.store(Arc::new(limits));
                self.written = written;
                true
            }
            Err(error) => {
                warn!(
                    service = self.service,
                    error, "invalid rate limits; keeping the previous ones"
                );
                false
            }
        }
    }
}
