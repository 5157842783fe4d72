//! The ID and the node under which the catalog has the instance of this process, for the summaries
//! of its served calls, and whether it is the last of its service, for its drain.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::CheckStatus;
use callboard_proto::api::agent::OWNER_META;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::api::query::{Consistency, ReadOptions, SLOTS_PARAM, escape};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::debug;

use super::mark::Mark;
use super::state::SharedState;
use crate::error::{Error, chain};
use crate::registry::Api;

/// How often the catalog is asked at once, before it is asked only after [`ASK_AGAIN_AFTER`]. It
/// never shows the instance to a token that may not read its node.
const QUICK_LOOKUPS: u32 = 3;
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// How long a drain waits to learn whether the instance is the last.
const LAST_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The instance of one registration. It may outlive the guard.
#[derive(Debug)]
pub(crate) struct OwnInstance {
    state: Arc<SharedState>,
    service: String,
    mark: Mark,
    lookup: Mutex<Lookup>,
}

/// What the catalog has said about one confirmed registration.
#[derive(Debug, Default)]
struct Lookup {
    registrations: u64,
    node: Option<String>,
    attempts: u32,
    last_attempt: Option<Instant>,
}

impl OwnInstance {
    pub(super) fn new(state: Arc<SharedState>, service: String, mark: Mark) -> Self {
        Self {
            state,
            service,
            mark,
            lookup: Mutex::default(),
        }
    }

    pub(crate) fn id(&self) -> &str {
        self.state.instance()
    }

    /// Returns the node; none while the catalog does not show the instance.
    pub(crate) async fn node(&self, api: &Api) -> Option<String> {
        if self.begin_lookup() {
            match self.read_node(api).await {
                Ok(node) => self.lookup.lock().node = node,
                Err(error) => debug!(error = chain(&error), "could not read the instance's node"),
            }
        }
        self.lookup.lock().node.clone()
    }

    /// Returns whether the catalog shows the drain, and no healthy instance that has all tags of this
    /// one. Without that evidence, callers are presumed to have another.
    pub(super) async fn is_last(&self, api: &Api) -> bool {
        if !self.state.drain_confirmed.is_cancelled() {
            return false;
        }

        let reading = rows(api, &self.service, None);
        let entries = match tokio::time::timeout(LAST_LOOKUP_TIMEOUT, reading).await {
            Ok(Ok(entries)) => entries,
            Ok(Err(error)) => {
                debug!(error = chain(&error), "could not read the other instances");
                return false;
            }
            Err(_elapsed) => return false,
        };

        let (own, others): (Vec<_>, Vec<_>) = entries.iter().partition(|entry| {
            let mark = entry.service.meta.get(OWNER_META);
            mark.is_some_and(|mark| &**mark == self.mark.as_str())
        });
        own.first()
            .is_some_and(|own| !others.iter().any(|other| can_replace(other, own)))
    }

    /// Returns whether the catalog is to be asked now.
    fn begin_lookup(&self) -> bool {
        // After a failover, the instance is registered again at another node.
        let registrations = self.state.published.borrow().registrations;
        let mut lookup = self.lookup.lock();
        if lookup.registrations != registrations {
            *lookup = Lookup {
                registrations,
                ..Lookup::default()
            };
        }

        let asked_lately = |at: Instant| at.elapsed() < ASK_AGAIN_AFTER;
        let pauses =
            lookup.attempts >= QUICK_LOOKUPS && lookup.last_attempt.is_some_and(asked_lately);
        if lookup.node.is_some() || pauses {
            return false;
        }
        lookup.attempts += 1;
        lookup.last_attempt = Some(Instant::now());
        true
    }

    async fn read_node(&self, api: &Api) -> Result<Option<String>, Error> {
        let entries = own_rows(api, &self.service, self.mark.as_str()).await?;

        // The node that lost the instance may list it for a while, with an expired check.
        let entries = entries.into_iter();
        let newest = entries.max_by_key(|entry| entry.service.create_index);
        Ok(newest.map(|entry| entry.node.node.to_string()))
    }
}

/// Returns whether callers that choose `own`, perhaps by a tag, can go to `other`.
fn can_replace(other: &ServiceEntry, own: &ServiceEntry) -> bool {
    let mut checks = other.checks.iter();
    let mut tags = own.service.tags.iter();
    checks.all(|check| check.status != CheckStatus::Critical)
        && tags.all(|tag| other.service.tags.contains(tag))
}

/// Reads the rows of the registration with this value of [`OWNER_META`], on all nodes. Its ID would
/// not do: by default that is the same on every node.
pub(super) async fn own_rows(
    api: &Api,
    service: &str,
    mark: &str,
) -> Result<Vec<ServiceEntry>, Error> {
    let filter = format!("Service.Meta[\"{OWNER_META}\"] == \"{mark}\"");
    rows(api, service, Some(filter)).await
}

async fn rows(
    api: &Api,
    service: &str,
    filter: Option<String>,
) -> Result<Vec<ServiceEntry>, Error> {
    let options = ReadOptions {
        filter,
        consistency: Consistency::Stale,
        ..ReadOptions::default()
    };
    let path = format!("/v1/health/service/{}?{SLOTS_PARAM}", escape(service));
    Ok(api.read(&path, &options).await?.value)
}
