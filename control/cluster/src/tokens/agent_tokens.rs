//! The tokens that this node uses for its own requests, and for callers without a token.
//!
//! They come from the settings and can be replaced over HTTP; [`super::replaced`] decides between
//! the two.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use callboard_proto::acl::rows::{ANONYMOUS_SECRET, SecretHash};
use parking_lot::RwLock;

use super::secret::Secret;

static ANONYMOUS: LazyLock<Secret> = LazyLock::new(|| Secret::new(ANONYMOUS_SECRET));

/// What a token is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TokenUse {
    /// For callers without a token.
    Default,
    /// For the node's own requests.
    Agent,
    /// For operators when no other token works: reads and writes this node's agent API.
    AgentRecovery,
    /// For replication from another datacenter.
    Replication,
    /// For services in configuration files.
    ConfigFileRegistration,
    /// For DNS queries.
    Dns,
}

impl TokenUse {
    /// Every use.
    pub const ALL: [TokenUse; 6] = [
        TokenUse::Default,
        TokenUse::Agent,
        TokenUse::AgentRecovery,
        TokenUse::Replication,
        TokenUse::ConfigFileRegistration,
        TokenUse::Dns,
    ];

    /// The name in paths and files.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            TokenUse::Default => "default",
            TokenUse::Agent => "agent",
            TokenUse::AgentRecovery => "agent_recovery",
            TokenUse::Replication => "replication",
            TokenUse::ConfigFileRegistration => "config_file_service_registration",
            TokenUse::Dns => "dns",
        }
    }

    /// Parses a name, also the older ones.
    #[must_use]
    pub fn from_name(name: &str) -> Option<TokenUse> {
        let name = match name {
            "acl_token" => "default",
            "acl_agent_token" => "agent",
            "acl_agent_master_token" | "agent_master" => "agent_recovery",
            "acl_replication_token" => "replication",
            name => name,
        };
        TokenUse::ALL.into_iter().find(|one| one.as_str() == name)
    }
}

/// The tokens of this node, by use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AgentTokens {
    tokens: BTreeMap<TokenUse, Secret>,
}

/// The current tokens of this node. Clones share them: access control replaces tokens, and the
/// cluster sends them.
#[derive(Debug, Clone, Default)]
pub struct SharedTokens(pub(crate) Arc<RwLock<AgentTokens>>);

impl SharedTokens {
    /// The token for a use; if none is set, the default token or the anonymous token.
    pub(crate) fn effective(&self, token_use: TokenUse) -> Secret {
        let tokens = self.0.read();
        tokens
            .get(token_use)
            .or_else(|| tokens.get(TokenUse::Default))
            .unwrap_or(&ANONYMOUS)
            .clone()
    }

    /// The hashes of all tokens, including the anonymous token.
    pub(crate) fn hashes(&self) -> Vec<SecretHash> {
        self.0
            .read()
            .tokens
            .values()
            .chain([&*ANONYMOUS])
            .map(Secret::hash)
            .collect()
    }
}

impl AgentTokens {
    /// The token for a use.
    #[must_use]
    pub fn get(&self, token_use: TokenUse) -> Option<&Secret> {
        self.tokens.get(&token_use)
    }

    /// Replaces the token for a use; an empty text removes it.
    pub fn set(&mut self, token_use: TokenUse, token: &str) {
        if token.is_empty() {
            self.tokens.remove(&token_use)
        } else {
            self.tokens.insert(token_use, Secret::new(token))
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_names_are_accepted() {
        assert_eq!(
            TokenUse::from_name("agent_master"),
            Some(TokenUse::AgentRecovery)
        );
        assert_eq!(TokenUse::from_name("acl_token"), Some(TokenUse::Default));
        assert_eq!(TokenUse::from_name("wings"), None);
        for token_use in TokenUse::ALL {
            assert_eq!(TokenUse::from_name(token_use.as_str()), Some(token_use));
        }
    }
}
