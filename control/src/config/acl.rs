//! Settings of access control.

use std::path::PathBuf;

use callboard::internal::config::TokenFile;
use callboard_cluster::acl::{AgentTokens, Secret, TokenUse};
use callboard_proto::acl::Fallback;

use super::error::{ConfigError, invalid};
use super::parse::fallback;
use super::sections::AclKeys;

/// Access control.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AclConfig {
    /// Whether it is enabled.
    pub enabled: bool,
    /// The default policy, for requests that no rule matches.
    pub fallback: Fallback,
    /// Whether listing keys needs the permission `key:list`.
    pub key_list_policy: bool,
    /// Whether only the hashes of secrets are stored; `None` leaves the cluster as it is.
    pub hide_secrets: Option<bool>,
    /// Whether agent tokens set over HTTP are stored in the data directory.
    pub token_persistence: bool,
    /// The secret of the initial management token.
    pub initial_management: Option<Secret>,
    /// The tokens of this node.
    pub tokens: AgentTokens,
    /// The files that replace some of them.
    pub token_files: Vec<(TokenUse, PathBuf)>,
}

impl AclKeys {
    /// Validates the keys of `acl`, and reads the files of the agent's tokens.
    pub(super) fn resolve(self, dev: bool) -> Result<AclConfig, ConfigError> {
        // Consul's default is `allow`, with which a request without a token may do nearly all.
        let enabled = self.enabled.unwrap_or(false);
        let fallback = fallback("acl.default_policy", self.default_policy.as_deref())?;
        if enabled && fallback.is_none() && !dev {
            let reason = "is needed with acl.enabled: \"deny\" requires tokens, and \"allow\" lets \
                          requests without a token read and write";
            return Err(invalid("acl.default_policy", reason));
        }

        // `down_policy` has no effect in Callboard, but a wrong value is refused.
        if let Some(policy) = &self.down_policy
            && !matches!(
                policy.as_str(),
                "allow" | "deny" | "extend-cache" | "async-cache"
            )
        {
            let reason =
                format!("{policy:?} is invalid; accepted: allow, deny, extend-cache, async-cache");
            return Err(invalid("acl.down_policy", reason));
        }

        let texts = &self.tokens;
        let files = self.token_files;
        let given = [
            (TokenUse::Default, texts.default.as_ref(), files.default),
            (TokenUse::Agent, texts.agent.as_ref(), files.agent),
            (
                TokenUse::AgentRecovery,
                texts
                    .agent_recovery
                    .as_ref()
                    .or(texts.agent_master.as_ref()),
                files.agent_recovery,
            ),
            (
                TokenUse::Replication,
                texts.replication.as_ref(),
                files.replication,
            ),
            (
                TokenUse::ConfigFileRegistration,
                texts.config_file_service_registration.as_ref(),
                files.config_file_service_registration,
            ),
            (TokenUse::Dns, texts.dns.as_ref(), files.dns),
        ];

        // The token in a file wins over the one in the settings.
        let mut tokens = AgentTokens::default();
        let mut token_files = Vec::new();
        for (token_use, text, path) in given {
            let file = path
                .as_deref()
                .map(TokenFile::open)
                .transpose()
                .map_err(|it| invalid("acl.token_files", it))?;
            tokens.set(
                token_use,
                file.and_then(|file| file.token())
                    .as_ref()
                    .or(text)
                    .map_or("", String::as_str),
            );
            token_files.extend(path.map(|path| (token_use, path)));
        }

        // `master` is the former name of `initial_management`.
        let initial = self
            .tokens
            .initial_management
            .or(self.tokens.master)
            .filter(|token| !token.is_empty());
        Ok(AclConfig {
            enabled,
            fallback: fallback.unwrap_or_default(),
            key_list_policy: self.enable_key_list_policy.unwrap_or(false),
            hide_secrets: self.hide_secrets,
            token_persistence: self.enable_token_persistence.unwrap_or(true),
            initial_management: initial.map(|token| Secret::new(&token)),
            tokens,
            token_files,
        })
    }
}
