//! The CA: creates the first root, rotates it, and prunes old ones.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::Cluster;
use callboard_proto::config_entry::Action;
use callboard_proto::text::Text;
use callboard_registry::{CaRoot, CaSettings, Command, ConnectCommand, Outcome, Registry};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::clock::{now, seconds};
use super::error::Error;
use super::leaf::Leaves;
use super::settings::CaOptions;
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

    /// The registry once it has a root certificate, which is created on first use.
    ///
    /// # Errors
    /// [`Error::Disabled`], or why the root could not be created.
    pub async fn started(&self) -> Result<Arc<Registry>, Error> {
        let shared = &*self.shared;
        if !shared.options.enabled {
            return Err(Error::Disabled);
        }
        let registry = shared.cluster.registry();
        if registry.ca_active().is_some() {
            return Ok(registry);
        }
        if !self.is_primary(&registry) {
            return Err(Error::NotReplicated);
        }
        let mut first = shared.options.first.clone();
        let trust_domain = match first.remove(settings::TRUST_DOMAIN) {
            Some(serde_json::Value::String(id)) => id,
            _ => uuid::Uuid::new_v4().to_string(),
        };
        let body = serde_json::json!({"Config": first}).to_string();
        let requested = settings::parse(body.as_bytes())?;
        let options = requested.options;
        let root = match &requested.own {
            Some(own) => sign::provided_root(own, &trust_domain, 1, options.root_ttl, now())?,
            None => sign::root(&trust_domain, 1, &options.key, options.root_ttl, now())?,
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

    /// Replaces the CA configuration, and the root if the new configuration needs another one:
    /// another key type, or a root provided by the operator. The old root signs the new one
    /// too, so that clients that trust only the old root accept both.
    ///
    /// # Errors
    /// Names what is invalid. Nothing was changed.
    pub async fn configure(&self, body: &[u8]) -> Result<(), Error> {
        let requested = settings::parse(body)?;
        for _ in 0..TRIES {
            let registry = self.started().await?;
            let active = registry.ca_active().ok_or(Error::Busy)?;
            let before = CaOptions::from_body(&registry.ca_settings().body);
            let now = now();
            let serial = registry.ca_serial() + 1;
            let mut root = match &requested.own {
                Some(own) => {
                    let root = sign::provided_root(
                        own,
                        registry.trust_domain(),
                        serial,
                        requested.options.root_ttl,
                        now,
                    )?;
                    (root.id != active.id).then_some(root)
                }
                None if requested
                    .options
                    .key
                    .matches(&active.key_type, active.key_bits) =>
                {
                    None
                }
                None => {
                    let domain = registry.trust_domain();
                    Some(sign::root(
                        domain,
                        serial,
                        &requested.options.key,
                        requested.options.root_ttl,
                        now,
                    )?)
                }
            };
            if let Some(root) = root
                .as_mut()
                .filter(|_| !requested.force_without_cross_signing)
            {
                let crossed = sign::cross(
                    root,
                    active,
                    serial,
                    requested.options.intermediate_ttl,
                    now,
                )?;
                root.cross_signed = vec![crossed.into()];
            }
            let rotates = root.is_some();
            let command = ConnectCommand::Configure {
                settings: CaSettings {
                    body: requested.options.body().into(),
                    force_without_cross_signing: requested.force_without_cross_signing,
                    ..CaSettings::default()
                },
                root: root.map(Box::new),
                kept_until: now.unix_timestamp() + seconds(before.leaf_ttl + PRUNE_SLACK),
                seen: registry.ca_index(),
            };
            match self
                .shared
                .cluster
                .propose(Command::Connect(command))
                .await?
            {
                Outcome::Conflict => {}
                _ => {
                    if rotates {
                        info!("rotated the root certificate of the service mesh");
                    }
                    return Ok(());
                }
            }
        }
        Err(Error::Busy)
    }

    fn is_primary(&self, registry: &Registry) -> bool {
        let options = &self.shared.options;
        *registry
            .primary()
            .map_or(&options.primary, |row| &row.datacenter)
            == options.datacenter
    }

    async fn prune(&self) {
        let now = now().unix_timestamp();
        let over = |root: &Arc<CaRoot>| !root.active && root.kept_until <= now;
        let registry = self.shared.cluster.registry();
        if !self.shared.cluster.is_leader()
            || !self.is_primary(&registry)
            || !registry.ca_roots().any(over)
        {
            return;
        }
        if let Err(error) = self
            .shared
            .cluster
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

/// Removes old roots while this node leads, until `stop` is cancelled.
pub async fn watch(authority: Authority, stop: CancellationToken) {
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(PRUNE_INTERVAL) => authority.prune().await,
        }
    }
}
