//! Settings of the service mesh.

use callboard_node::connect::TRUST_DOMAIN;
use callboard_proto::acl::Fallback;
use serde_json::{Map, Value};

use super::error::{ConfigError, invalid};
use super::file::FileConfig;
use super::parse::fallback;

/// The service mesh.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ConnectSettings {
    /// Whether it is enabled.
    pub enabled: bool,
    /// The initial CA configuration, in the format of `/v1/connect/ca/configuration`. May contain
    /// a private key, so it is never shown.
    pub ca_config: CaConfig,
    /// The decision where no intention matches; `None` uses the ACL default policy.
    pub default_intention_policy: Option<Fallback>,
}

/// The initial CA configuration.
#[derive(Clone, Default, PartialEq)]
pub struct CaConfig(pub Map<String, Value>);

impl std::fmt::Debug for CaConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // A value may be a private key.
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl ConnectSettings {
    /// Validates the keys of `connect`. Only the built-in CA is supported.
    pub(super) fn resolve(file: &FileConfig) -> Result<ConnectSettings, ConfigError> {
        let keys = &file.connect;
        match keys.ca_provider.as_deref() {
            None | Some("consul" | "") => {}
            Some(other) => {
                let reason = format!("{other:?} is not supported; accepted: \"consul\"");
                return Err(invalid("connect.ca_provider", reason));
            }
        }

        let mut ca_config = match &keys.ca_config {
            None => Map::new(),
            Some(Value::Object(map)) => map.clone(),
            Some(_) => return Err(invalid("connect.ca_config", "must be an object")),
        };
        // Test harnesses that start a node set `cluster_id`, which names the trust domain. It
        // becomes part of certificates, so any value but a UUID is dropped.
        let given = ca_config.remove(TRUST_DOMAIN);
        if let Some(Ok(id)) = given
            .as_ref()
            .and_then(Value::as_str)
            .map(uuid::Uuid::try_parse)
        {
            ca_config.insert(TRUST_DOMAIN.to_owned(), id.to_string().into());
        }

        Ok(ConnectSettings {
            enabled: keys.enabled.unwrap_or(true),
            ca_config: CaConfig(ca_config),
            default_intention_policy: fallback(
                "default_intention_policy",
                file.default_intention_policy.as_deref(),
            )?,
        })
    }

    /// A warning if the settings keep the CA from working. The CA reads them only when the first
    /// certificate is requested, which is too late for an operator. The node still starts.
    pub(super) fn warning(&self) -> Option<String> {
        let reason = callboard_node::connect::check(&self.ca_config.0)
            .err()
            .filter(|_| self.enabled)?;
        Some(format!(
            "connect.ca_config: {reason}; until this is corrected, no certificates are issued"
        ))
    }
}
