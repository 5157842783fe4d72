//! The CA: creates the first root, rotates it, mends its dates, and prunes old ones.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::{Cluster, LeaderTerm, TimeOfDay};
use callboard_proto::Index;
use callboard_proto::config_entry::Action;
use callboard_proto::text::Text;
use callboard_registry::{CaRoot, CaSettings, Command, ConnectCommand, Outcome, Registry};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::clock::{covering, now, seconds};
use super::error::Error;
use super::leaf::Leaves;
use super::settings::{CaOptions, RequestedSettings};
use super::{settings, sign};

/// How often old roots are checked for removal.
const PRUNE_INTERVAL: Duration = Duration::from_secs(600);
/// How much longer than its last certificate a root is kept, to allow for clock differences.
const PRUNE_SLACK: Duration = Duration::from_secs(3600);
/// How often a rotation is retried when another node changes the CA at the same time.
const TRIES: usize = 8;

/// The handle; clones share the issued certificates.
#[derive(Clone)]
pub struct Authority {
    pub(super) shared: Arc<Shared>,
}

/// Settings of the CA.
#[derive(Clone)]
pub struct AuthorityOptions {
    /// The datacenter, as it appears in SPIFFE ids.
    pub datacenter: Text,
    /// The configured primary datacenter, which alone creates and removes roots.
    pub primary: Text,
    /// Whether the service mesh is enabled.
    pub enabled: bool,
    /// The decision for a call that matches no intention.
    pub default_action: Action,
    /// The initial CA configuration, in the format of the API that changes it. May contain a
    /// private key.
    pub first: serde_json::Map<String, serde_json::Value>,
}

pub(super) struct Shared {
    pub(super) cluster: Cluster,
    pub(super) options: AuthorityOptions,
    pub(super) leaves: Leaves,
}

impl Authority {
    /// The CA of a cluster.
    #[must_use]
    pub fn new(cluster: Cluster, options: AuthorityOptions) -> Authority {
        Authority {
            shared: Arc::new(Shared {
                cluster,
                options,
                leaves: Leaves::default(),
            }),
        }
    }

    /// The decision for a call that matches no intention.
    #[must_use]
    pub fn default_action(&self) -> Action {
        self.shared.options.default_action
    }

    /// Returns the registry once it has a root certificate for the service mesh. The primary
    /// datacenter creates that root on first use.
    ///
    /// # Errors
    /// [`Error::Disabled`], or why the root could not be created.
    pub async fn started(&self) -> Result<Arc<Registry>, Error> {
        let shared = &*self.shared;
        if !shared.options.enabled {
            return Err(Error::Disabled);
        }
        let registry = shared.cluster.registry();
        if let Some(root) = registry.ca_active() {
            let is_valid = (root.not_before..root.not_after).contains(&now().unix_timestamp());
            if is_valid || !self.is_primary(&registry) {
                return Ok(registry);
            }
            self.mend_dates(&registry, root).await?;
            return Ok(shared.cluster.registry());
        }

        // All datacenters share the roots of the primary.
        if !self.is_primary(&registry) {
            return Err(Error::NotReplicated);
        }

        // The settings of the configuration file are validated like a body of the API.
        let mut file_settings = shared.options.first.clone();
        let trust_domain = match file_settings.remove(settings::TRUST_DOMAIN) {
            Some(serde_json::Value::String(id)) => id,
            _ => uuid::Uuid::new_v4().to_string(),
        };
        let body = serde_json::json!({"Config": file_settings}).to_string();
        let requested = settings::parse(body.as_bytes())?;
        let options = requested.options;
        let (begin, length) = covering(shared.cluster.clock().now(), options.root_ttl);
        let root = match &requested.own {
            Some(own) => sign::provided_root(own, &trust_domain, 1, length, begin)?,
            None => sign::root(&trust_domain, 1, &options.key, length, begin)?,
        };

        let begin = ConnectCommand::Begin {
            trust_domain: trust_domain.into(),
            root: Box::new(root),
            settings: CaSettings {
                body: options.body().into(),
                ..CaSettings::default()
            },
        };
        // Another node may be faster; then its root applies.
        if shared.cluster.propose(Command::Connect(begin)).await? == Outcome::ConditionMet(true) {
            info!("created the root certificate of the service mesh");
        }
        let registry = shared.cluster.registry();
        match registry.ca_active() {
            Some(_) => Ok(registry),
            None => Err(Error::Busy),
        }
    }

    /// Gives a root that is not valid now, as one from a wrong clock is, a new certificate for the
    /// same key and name. What it has signed stays valid. The dates only widen, because the clock
    /// may be wrong now.
    async fn mend_dates(&self, registry: &Registry, root: &CaRoot) -> Result<(), Error> {
        let cluster = &self.shared.cluster;
        let settings = registry.ca_settings();
        let options = CaOptions::from_body(&settings.body);
        let now = cluster.clock().now();
        let date = |seconds: i64| Duration::from_secs(seconds.max(0).unsigned_abs());
        let span = TimeOfDay {
            earliest: now.earliest.min(date(root.not_before)),
            latest: date(root.not_after).max(now.latest + options.root_ttl),
            ..now
        };

        let (begin, length) = covering(span, Duration::ZERO);
        let serial = registry.ca_serial() + 1;
        let Some(mended) = sign::again(root, registry.trust_domain(), serial, length, begin)?
        else {
            return Ok(());
        };

        // The new certificate verifies all that the old one did. After a conflict, another request
        // has changed the root.
        let command = ConnectCommand::Configure {
            settings: settings.clone(),
            root: Some(Box::new(mended)),
            kept_until: 0,
            seen: registry.ca_index(),
        };
        if cluster.propose(Command::Connect(command)).await? != Outcome::Conflict {
            warn!("the root certificate of the service mesh was not valid; gave it new dates");
        }
        Ok(())
    }

    /// Replaces the CA configuration, and the root if the new configuration needs another one:
    /// another key type, or a root provided by the operator. The old root signs the new one
    /// too, so that clients that trust only the old root accept both.
    ///
    /// # Errors
    /// Names what is invalid. Nothing was changed.
    pub async fn configure(&self, body: &[u8]) -> Result<(), Error> {
        let requested = settings::parse(body)?;

        // The write conflicts if the CA has changed since it was read here. It is then prepared
        // again from the new state.
        for _ in 0..TRIES {
            let registry = self.started().await?;
            let now = self.shared.cluster.clock().now();
            let root = successor(&requested, &registry, now)?;
            let rotates = root.is_some();

            // The old root stays until the last certificate that it has signed has expired.
            let before = CaOptions::from_body(&registry.ca_settings().body);
            let command = ConnectCommand::Configure {
                settings: CaSettings {
                    body: requested.options.body().into(),
                    force_without_cross_signing: requested.force_without_cross_signing,
                    ..CaSettings::default()
                },
                root: root.map(Box::new),
                kept_until: seconds(now.latest + before.leaf_ttl + PRUNE_SLACK),
                seen: registry.ca_index(),
            };

            let outcome = self
                .shared
                .cluster
                .propose(Command::Connect(command))
                .await?;
            if outcome != Outcome::Conflict {
                if rotates {
                    info!("rotated the root certificate of the service mesh");
                }
                return Ok(());
            }
        }
        Err(Error::Busy)
    }

    /// Takes the next serial number. Returns it with the index of that write.
    pub(super) async fn next_serial(&self) -> Result<(u64, Index), Error> {
        let command = Command::Connect(ConnectCommand::NextSerial);
        match self.shared.cluster.propose(command).await? {
            Outcome::Serial { number, index } => Ok((number, index)),
            _ => Err(Error::Busy),
        }
    }

    fn is_primary(&self, registry: &Registry) -> bool {
        let options = &self.shared.options;
        *registry
            .primary()
            .map_or(&options.primary, |row| &row.datacenter)
            == options.datacenter
    }

    async fn prune(&self, term: &LeaderTerm) {
        let now = seconds(self.shared.cluster.clock().now().earliest);
        let over = |root: &Arc<CaRoot>| !root.active && root.kept_until <= now;
        let registry = term.registry();
        if !self.is_primary(&registry) || !registry.ca_roots().any(over) {
            return;
        }
        if let Err(error) = term
            .propose(Command::Connect(ConnectCommand::Prune { now }))
            .await
        {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not remove old root certificates; retrying"
            );
        }
    }
}

/// The root that replaces the active one under the requested settings; none if that one suits them.
fn successor(
    requested: &RequestedSettings,
    registry: &Registry,
    now: TimeOfDay,
) -> Result<Option<CaRoot>, Error> {
    let active = registry.ca_active().ok_or(Error::Busy)?;
    let options = &requested.options;
    let domain = registry.trust_domain();
    let serial = registry.ca_serial() + 1;

    let (begin, length) = covering(now, options.root_ttl);
    let mut root = match &requested.own {
        Some(own) => sign::provided_root(own, domain, serial, length, begin)?,
        None if options.key.matches(&active.key_type, active.key_bits) => return Ok(None),
        None => sign::root(domain, serial, &options.key, length, begin)?,
    };
    if root.id == active.id {
        return Ok(None);
    }

    // With the old root's signature, peers that trust only that one accept the new certificates.
    if !requested.force_without_cross_signing {
        let (begin, length) = covering(now, options.intermediate_ttl);
        let crossed = sign::cross(&root, active, serial, length, begin)?;
        root.cross_signed = vec![crossed.into()];
    }
    Ok(Some(root))
}

/// Removes old roots while this node leads, until `stop` is cancelled.
pub async fn watch(authority: Authority, stop: CancellationToken) {
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(PRUNE_INTERVAL) => {}
        }
        if let Some(term) = authority.shared.cluster.term() {
            authority.prune(&term).await;
        }
    }
}
