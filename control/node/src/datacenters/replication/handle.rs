//! The handle of replication, and its writes.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use callboard_cluster::Cluster;
use callboard_cluster::acl::Acl;
use callboard_cluster::links::Links;
use callboard_proto::Index;
use callboard_registry::{Author, Command, Outcome, PrimaryRow, Replicate, Topic};
use parking_lot::Mutex;

use crate::connect::Authority;

/// The largest write, in bytes: all changed entries except tokens.
const WRITE_MAX: usize = 8 * 1024 * 1024;
/// How long a global write waits for its own replication, and how long a server waits to learn
/// which commands the other servers can read.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// Replication at one server; clones share it.
#[derive(Clone)]
pub struct Replication {
    pub(super) cluster: Cluster,
    pub(super) links: Links,
    pub(super) acl: Arc<Acl>,
    pub(super) authority: Authority,
    pub(super) status: Arc<Mutex<ReplicationStatus>>,
}

/// How replication fares at a server of a secondary.
#[derive(Debug, Clone, Default)]
pub struct ReplicationStatus {
    /// When the primary last responded with entries that could be taken over.
    pub last_success: Option<SystemTime>,
    /// Since when it has failed, and the latest reason.
    pub failure: Option<(SystemTime, String)>,
}

impl Replication {
    /// Nothing is replicated before [`Self::run`].
    #[must_use]
    pub fn new(cluster: Cluster, links: Links, acl: Arc<Acl>, authority: Authority) -> Self {
        Self {
            cluster,
            links,
            acl,
            authority,
            status: Arc::default(),
        }
    }

    /// Whether another datacenter is the primary.
    #[must_use]
    pub fn is_secondary(&self) -> bool {
        *self.links.primary() != *self.links.own()
    }

    /// The status at this server.
    #[must_use]
    pub fn status(&self) -> ReplicationStatus {
        self.status.lock().clone()
    }

    /// Waits, for a few seconds at most, until this server has the primary's entries up to an
    /// index.
    pub async fn caught_up(&self, index: Index) {
        let mut changes = self.cluster.hub().subscribe(&[Topic::Primary]);
        let waited = async {
            while self
                .cluster
                .registry()
                .primary()
                .is_none_or(|row| row.replicated < index)
            {
                changes.changed().await;
            }
        };
        // The write has succeeded either way.
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, waited).await;
    }

    pub(super) async fn set_primary(
        &self,
        seen: Option<PrimaryRow>,
        primary: PrimaryRow,
    ) -> Result<(), String> {
        self.write(Replicate {
            seen,
            primary,
            removed: Vec::new(),
            changed: Vec::new(),
        })
        .await
    }

    /// Proposes one write of entries that were replicated from the primary datacenter. It fails if
    /// the stored `PrimaryRow` has changed since the write was planned.
    pub(super) async fn write(&self, write: Replicate) -> Result<(), String> {
        let size = postcard::serialize_with_flavor(&write, postcard::ser_flavors::Size::default());
        if size.is_ok_and(|bytes| bytes > WRITE_MAX) {
            return Err(format!(
                "the policies, roles and config entries to replicate exceed {WRITE_MAX} bytes"
            ));
        }

        // The write gets an author, so that the history of config entries is recorded here too. It
        // is needed if this datacenter is promoted.
        let description = format!("replication from {}", write.primary.datacenter).into();
        let author = Author {
            time: callboard_cluster::acl::now(),
            description,
            ..Author::default()
        };
        let keeps_history = self.cluster.registry().history_limits().is_enabled();
        let command =
            Command::Replicate(Box::new(write)).by(keeps_history.then(|| Arc::new(author)));

        let outcome = self.cluster.propose(command).await;
        match outcome.map_err(|error| error.to_string())? {
            Outcome::Conflict => {
                Err("the primary has changed, or later entries have arrived".to_owned())
            }
            _ => Ok(()),
        }
    }
}

/// The row of a federation that has no other member yet.
pub(super) fn new_federation(primary: &str) -> PrimaryRow {
    let federation = callboard_registry::Hidden::new(&uuid::Uuid::new_v4().to_string());
    PrimaryRow {
        datacenter: primary.into(),
        federation,
        ..PrimaryRow::default()
    }
}
