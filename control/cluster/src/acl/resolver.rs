//! Resolves a token to its permissions.
//!
//! Results are cached until the token, a policy or a role changes; changes to other tokens do not
//! matter.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::acl::rows::{
    ANONYMOUS, ANONYMOUS_SECRET, MANAGEMENT, PolicyRow, READ_ONLY, SecretHash, Sources, TokenRow,
};
use callboard_proto::acl::templates::{self, Template};
use callboard_proto::acl::{
    Authority, Fallback, Grant, InvalidRules, Label, Resource, Rule, RuleSet,
};
use callboard_proto::text::Text;
use callboard_registry::{AclTopic, Registry};
use parking_lot::RwLock;
use quick_cache::sync::Cache;
use tokio_util::sync::CancellationToken;
use tracing::error;

use super::access::{Access, Rights};
use super::{AgentTokens, Secret, SharedTokens, TokenUse, UnwritableTokens, expiry};
use crate::Cluster;
use crate::tokens::cluster_rules::{AccessRules, LeaderRules};
use crate::tokens::replaced::ReplacedTokens;
use crate::tokens::secret::{same, sha256};

/// The maximum number of tokens in the cache.
const CACHED_MAX: usize = 8192;
/// The maximum number of parsed policies in the cache.
const PARSED_MAX: usize = 4096;
/// How long a request waits for the first contact with a leader: less than a DNS lookup may take.
const LEADER_WAIT: Duration = Duration::from_millis(1500);

/// Settings of access control.
#[derive(Debug, Clone, Default)]
pub struct AclSettings {
    /// Whether access control is on.
    pub enabled: bool,
    /// The default policy, for requests that no rule matches.
    pub fallback: Fallback,
    /// Whether listing keys needs the permission `key:list`, instead of leaving out unreadable
    /// keys.
    pub key_list_policy: bool,
    /// Whether only the hashes of secrets are stored, and no secret is shown to others; `None`
    /// leaves the cluster as it is.
    pub hide_secrets: Option<bool>,
    /// The datacenter: a policy may be limited to others.
    pub datacenter: Text,
    /// The name of this node.
    pub node_name: Text,
    /// The configured secret of the initial management token.
    pub initial_management: Option<Secret>,
    /// The tokens of this node.
    pub tokens: AgentTokens,
    /// The directory in which replaced tokens are stored; `None` keeps them in memory.
    pub tokens_directory: Option<PathBuf>,
    /// The file in which an operator allows another bootstrap.
    pub reset_file: Option<PathBuf>,
    /// The shortest and the longest lifetime of a token that expires.
    pub expiration: Option<(Duration, Duration)>,
}

/// The token does not exist. Clients match on the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("ACL not found")]
pub struct UnknownToken;

/// Resolves tokens for this control node.
pub struct Acl {
    settings: AclSettings,
    leader: RwLock<LeaderRules>,
    /// Cancelled when this node has first caught up with a leader and its settings.
    informed: CancellationToken,
    /// A token that only this process knows, and its hash.
    own_reader: (Secret, SecretHash),
    /// Shows whether the cluster has tokens, until the leader has responded.
    cluster: Option<Cluster>,
    anonymous: SecretHash,
    /// The tokens in effect, which follow from `replaced`.
    tokens: SharedTokens,
    replaced: parking_lot::Mutex<ReplacedTokens>,
    rights_by_secret: Cache<SecretHash, CachedRights>,
    /// By the digest of a policy and the index of its last change.
    parsed_policies: Cache<(Text, Index), Arc<RuleSet>>,
}

/// Cached permissions, and the state in which they are valid.
#[derive(Debug, Clone)]
struct CachedRights {
    stamp: StateVersion,
    token: Option<Arc<TokenRow>>,
    rights: Arc<Rights>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StateVersion {
    rules: AccessRules,
    restore_generation: u64,
    policies: Index,
    roles: Index,
}

impl Acl {
    /// Reads the stored agent tokens.
    ///
    /// # Errors
    /// If the token file exists and cannot be read.
    pub fn new(settings: AclSettings) -> Result<Acl, UnwritableTokens> {
        let tokens =
            ReplacedTokens::open(settings.tokens.clone(), settings.tokens_directory.clone())?;
        Ok(Acl::with_tokens(settings, tokens))
    }

    fn with_tokens(settings: AclSettings, tokens: ReplacedTokens) -> Acl {
        let reader = Secret::new(&uuid::Uuid::new_v4().to_string());
        Acl {
            settings,
            informed: CancellationToken::new(),
            own_reader: (reader.clone(), reader.hash()),
            leader: RwLock::default(),
            cluster: None,
            anonymous: sha256(ANONYMOUS_SECRET.as_bytes()),
            tokens: SharedTokens(Arc::new(RwLock::new(tokens.in_effect()))),
            replaced: parking_lot::Mutex::new(tokens),
            rights_by_secret: Cache::new(CACHED_MAX),
            parsed_policies: Cache::new(PARSED_MAX),
        }
    }

    /// Resolves tokens as a server of another datacenter does, which has these settings.
    #[must_use]
    pub fn of_datacenter(datacenter: &str, rules: AccessRules) -> Acl {
        let enabled = rules.enabled;
        let fallback = rules.fallback();
        let datacenter = datacenter.into();
        Acl::with_tokens(
            AclSettings {
                enabled,
                fallback,
                datacenter,
                ..AclSettings::default()
            },
            ReplacedTokens::default(),
        )
    }

    /// Connects access control to the cluster. Until the leader has responded, a registry with the
    /// built-in policies counts as one that denies by default.
    #[must_use]
    pub fn in_cluster(self, cluster: Cluster) -> Acl {
        if cluster.is_leader() {
            self.set_leader_rules(LeaderRules::Own);
        }
        Acl {
            cluster: Some(cluster),
            ..self
        }
    }

    /// The tokens of this node, for starting the cluster.
    #[must_use]
    pub fn tokens(&self) -> SharedTokens {
        self.tokens.clone()
    }

    /// Records the leader's settings.
    pub fn set_leader_rules(&self, rules: LeaderRules) {
        *self.leader.write() = rules;
        self.informed.cancel();
    }

    /// Whether this node has caught up with a leader since its start. Until then, what it lacks may
    /// exist.
    #[must_use]
    pub fn is_informed(&self) -> bool {
        *self.leader.read() != LeaderRules::Unknown
    }

    /// Waits briefly for [`Self::is_informed`], and returns it.
    pub async fn until_informed(&self) -> bool {
        self.is_informed()
            || Box::pin(tokio::time::timeout(LEADER_WAIT, self.informed.cancelled()))
                .await
                .is_ok()
    }

    /// Whether this node denies by default only because it does not know the leader's settings yet.
    #[must_use]
    pub fn denies_provisionally(&self) -> bool {
        !self.is_informed()
            && self.fallback() == Fallback::Deny
            && !(self.settings.enabled && self.settings.fallback == Fallback::Deny)
    }

    /// A token with which this process reads everything at its own API. Towards other nodes it is
    /// anonymous.
    #[must_use]
    pub fn own_reader(&self) -> &Secret {
        &self.own_reader.0
    }

    /// The settings that apply: this node's own and the leader's, whichever allow less.
    #[must_use]
    pub fn rules(&self) -> AccessRules {
        let own = AccessRules {
            enabled: self.settings.enabled,
            denies_by_default: self.settings.fallback == Fallback::Deny,
            key_list_policy: self.settings.key_list_policy,
        };
        let leader = *self.leader.read();
        match leader {
            LeaderRules::Own => own,
            LeaderRules::Are(rules) => own.and(rules),
            LeaderRules::Unknown => {
                if self
                    .cluster
                    .as_ref()
                    .is_some_and(|cluster| cluster.is_guarded() && !cluster.is_leader())
                {
                    own.and(AccessRules::CLOSED)
                } else {
                    own
                }
            }
        }
    }

    /// Whether another node leads and has access control.
    #[must_use]
    pub fn is_leader_guarded(&self) -> bool {
        matches!(*self.leader.read(), LeaderRules::Are(rules) if rules.enabled)
    }

    /// Whether access control is on.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.rules().enabled
    }

    /// The default policy, for requests that no rule matches.
    #[must_use]
    pub fn fallback(&self) -> Fallback {
        self.rules().fallback()
    }

    /// The token that a caller acts with, for a request that another node handles: its own, this
    /// node's default token, or the anonymous one.
    #[must_use]
    pub fn token_of(&self, given: Option<&Secret>) -> Secret {
        match given {
            Some(token) if same(&token.hash(), &self.own_reader.1) => Secret::new(ANONYMOUS_SECRET),
            Some(token) => token.clone(),
            None => self.tokens.effective(TokenUse::Default),
        }
    }

    /// The token of this node's own requests.
    #[must_use]
    pub fn own_token(&self) -> Secret {
        self.tokens.effective(TokenUse::Agent)
    }

    /// The token with which this server reads the entries of the primary datacenter.
    #[must_use]
    pub fn replication_token(&self) -> Secret {
        self.tokens.effective(TokenUse::Replication)
    }

    /// The token of DNS queries.
    #[must_use]
    pub fn dns_token(&self) -> Secret {
        self.tokens.effective(TokenUse::Dns)
    }

    /// The token for services in configuration files, if one is set.
    #[must_use]
    pub fn definitions_token(&self) -> Option<Text> {
        self.tokens
            .0
            .read()
            .get(TokenUse::ConfigFileRegistration)
            .map(|token| token.reveal().clone())
    }

    /// Whether a request without a token may do more than the anonymous token allows: access
    /// control is off, allows by default, or this node has a default token.
    #[must_use]
    pub fn serves_without_token(&self) -> bool {
        self.fallback() == Fallback::Allow || self.hash_for(TokenUse::Default).is_some()
    }

    /// The settings of this node.
    #[must_use]
    pub fn settings(&self) -> &AclSettings {
        &self.settings
    }

    /// Replaces a token of this node; an empty text removes it.
    ///
    /// # Errors
    /// If it cannot be stored. It is in use all the same until the process stops.
    pub fn set_token(&self, token_use: TokenUse, token: &str) -> Result<(), UnwritableTokens> {
        let mut replaced = self.replaced.lock();
        let stored = replaced.replace(token_use, token);
        *self.tokens.0.write() = replaced.in_effect();
        stored
    }

    /// Takes a token from the settings. Only a changed one replaces that of [`Self::set_token`].
    ///
    /// # Errors
    /// If the change cannot be stored. It is in effect all the same.
    pub fn configure_token(
        &self,
        token_use: TokenUse,
        token: &str,
    ) -> Result<(), UnwritableTokens> {
        let mut replaced = self.replaced.lock();
        let stored = replaced.configure(token_use, token);
        *self.tokens.0.write() = replaced.in_effect();
        stored
    }

    /// The permissions of a caller. Without a token, the node's default token or the anonymous
    /// token applies.
    ///
    /// # Errors
    /// If the token does not exist or has expired.
    pub fn access(
        &self,
        registry: &Registry,
        given: Option<&Secret>,
    ) -> Result<Access, UnknownToken> {
        if !self.is_enabled() {
            return Ok(Access::unrestricted());
        }
        let hash = given.map_or_else(|| self.token_or_default(TokenUse::Default), Secret::hash);
        self.access_at(registry, hash, expiry::now())
    }

    /// The permissions of a caller; none if its token does not exist or has expired.
    #[must_use]
    pub fn access_or_none(&self, registry: &Registry, token: &Secret) -> Access {
        self.access(registry, Some(token))
            .unwrap_or_else(|UnknownToken| self.no_access())
    }

    /// Whether this node has a token in its copy of the registry. Cheaper than [`Self::access`].
    #[must_use]
    pub fn knows(&self, registry: &Registry, token: &Secret) -> bool {
        let hash = token.hash();
        registry.acl_token_of(&hash).is_some() || self.has_no_row(&hash)
    }

    /// Whether a token has a row in the registry.
    #[must_use]
    pub fn is_stored(registry: &Registry, token: &Secret) -> bool {
        registry.acl_token_of(&token.hash()).is_some()
    }

    /// Whether the hash belongs to a token that is valid without a row in the registry.
    fn has_no_row(&self, hash: &SecretHash) -> bool {
        self.recovers(hash) || same(hash, &self.anonymous) || same(hash, &self.own_reader.1)
    }

    /// Whether the hash belongs to the recovery token, with which an operator may act without a
    /// leader.
    fn recovers(&self, hash: &SecretHash) -> bool {
        self.hash_for(TokenUse::AgentRecovery)
            .is_some_and(|recovery| same(&recovery, hash))
    }

    /// The permissions of this node's own requests: by its agent token, its default token or the
    /// anonymous token.
    ///
    /// # Errors
    /// If the token does not exist or has expired.
    pub fn agent_access(&self, registry: &Registry) -> Result<Access, UnknownToken> {
        if !self.is_enabled() {
            return Ok(Access::unrestricted());
        }
        self.access_at(
            registry,
            self.token_or_default(TokenUse::Agent),
            expiry::now(),
        )
    }

    /// The permissions of a stored token, by its accessor id. A token that is gone or has expired
    /// has none.
    #[must_use]
    pub fn access_of(&self, registry: &Registry, accessor: &str) -> Access {
        if !self.is_enabled() {
            return Access::unrestricted();
        }
        let hash = match registry.acl_token(accessor) {
            Some(token) => token.secret,
            None if accessor == ANONYMOUS => self.anonymous,
            None => return self.no_access(),
        };
        self.access_at(registry, hash, expiry::now())
            .unwrap_or_else(|UnknownToken| self.no_access())
    }

    /// The permissions of the services and checks in this node's configuration files.
    #[must_use]
    pub fn definitions_access(&self, registry: &Registry) -> Access {
        if !self.is_enabled() {
            return Access::unrestricted();
        }
        let access = self.access_at(
            registry,
            self.token_or_default(TokenUse::ConfigFileRegistration),
            expiry::now(),
        );
        access.unwrap_or_else(|UnknownToken| self.no_access())
    }

    /// The permissions of DNS queries. An unknown token sees nothing.
    #[must_use]
    pub fn dns_access(&self, registry: &Registry) -> Access {
        if !self.is_enabled() {
            return Access::unrestricted();
        }
        let access = self.access_at(
            registry,
            self.token_or_default(TokenUse::Dns),
            expiry::now(),
        );
        access.unwrap_or_else(|UnknownToken| self.no_access())
    }

    fn hash_for(&self, token_use: TokenUse) -> Option<SecretHash> {
        self.tokens.0.read().get(token_use).map(Secret::hash)
    }

    /// The hash of the token for a use; if none is set, of the default token or the anonymous
    /// token.
    fn token_or_default(&self, token_use: TokenUse) -> SecretHash {
        let hash = self
            .hash_for(token_use)
            .or_else(|| self.hash_for(TokenUse::Default));
        hash.unwrap_or(self.anonymous)
    }

    fn no_access(&self) -> Access {
        Access::of(Arc::new(self.rights(
            ANONYMOUS.into(),
            Authority::of([], Fallback::Deny),
            None,
        )))
    }

    fn rights(&self, accessor: Text, authority: Authority, token: Option<Arc<TokenRow>>) -> Rights {
        let key_list_policy = self.rules().key_list_policy;
        let fingerprint = super::digest(&(authority.canonical(), key_list_policy));
        let fingerprint = fingerprint.as_ref().into();
        Rights {
            accessor,
            authority,
            fingerprint,
            key_list_policy,
            token,
        }
    }

    /// Returns the permissions of the token whose secret has `hash`. They come from the cache if
    /// nothing that they depend on has changed.
    fn access_at(
        &self,
        registry: &Registry,
        hash: SecretHash,
        now: Duration,
    ) -> Result<Access, UnknownToken> {
        let rules = self.rules();
        // The stamp covers everything besides the token's own row that its rights depend on. It
        // counts snapshot restores, because those may bring other rows with the same indexes.
        let stamp = StateVersion {
            rules,
            restore_generation: registry.restore_generation(),
            policies: registry.acl_index(AclTopic::Policies),
            roles: registry.acl_index(AclTopic::Roles),
        };

        let token = registry
            .acl_token_of(&hash)
            .filter(|token| same(&token.secret, &hash));
        // Unknown secrets are refused before the cache, so that they cannot fill it. A few tokens,
        // such as the recovery token, are valid without a row.
        if token.is_none() && !self.has_no_row(&hash) {
            return Err(UnknownToken);
        }

        // A changed token is a new row, so comparing the pointers is enough.
        let is_current = |cached: &CachedRights| {
            cached.stamp == stamp
                && cached.token.as_ref().map(Arc::as_ptr) == token.map(Arc::as_ptr)
        };
        let rights = match self.rights_by_secret.get(&hash).filter(is_current) {
            Some(cached) => cached.rights,
            None => {
                let rights = Arc::new(match token {
                    Some(token) => self.rights_of_token(registry, token),
                    None => self.rights_without_row(&hash, rules),
                });
                let cached = CachedRights {
                    stamp,
                    token: token.cloned(),
                    rights: rights.clone(),
                };
                self.rights_by_secret.insert(hash, cached);
                rights
            }
        };

        // Expiry changes no row until the leader deletes the token, so it is checked at every call.
        if rights.is_expired(now) {
            return Err(UnknownToken);
        }
        Ok(Access {
            has_move_in_keys: registry.may_have_move_in_keys(),
            ..Access::of(rights)
        })
    }

    /// The rights of the recovery token, of [`Self::own_reader`], or else of an anonymous token
    /// that is not stored yet.
    fn rights_without_row(&self, hash: &SecretHash, rules: AccessRules) -> Rights {
        if self.recovers(hash) {
            return self.recovery();
        }
        let authority = if same(hash, &self.own_reader.1) {
            Authority::of([&templates::reading_everything()], Fallback::Deny)
        } else {
            Authority::of([], rules.fallback())
        };
        self.rights(ANONYMOUS.into(), authority, None)
    }

    /// Combines the rules of a stored token with those of its roles.
    fn rights_of_token(&self, registry: &Registry, token: &Arc<TokenRow>) -> Rights {
        let roles = token
            .roles
            .iter()
            .filter_map(|id| registry.acl_role(id))
            .map(|role| &role.sources);
        let mut sets = Vec::new();
        for sources in std::iter::once(&token.sources).chain(roles) {
            if let Err(error) = self.collect_rules(registry, sources, &mut sets) {
                // The policy was valid when it was written. Ignoring it could drop a rule that
                // denies, so the token loses all permissions.
                error!(
                    accessor = %token.accessor,
                    error = &error as &dyn std::error::Error,
                    "could not parse a policy; its tokens have no permissions"
                );
                let nothing = Authority::of([], Fallback::Deny);
                return self.rights(token.accessor.clone(), nothing, Some(token.clone()));
            }
        }
        let authority = Authority::of(sets.iter().map(|set| &**set), self.fallback());
        self.rights(token.accessor.clone(), authority, Some(token.clone()))
    }

    /// Adds the rules of the policies and identities of a token or a role, as far as they apply in
    /// this datacenter.
    fn collect_rules(
        &self,
        registry: &Registry,
        sources: &Sources,
        sets: &mut Vec<Arc<RuleSet>>,
    ) -> Result<(), InvalidRules> {
        // An empty list stands for every datacenter.
        let here = |datacenters: &[Text]| {
            datacenters.is_empty()
                || datacenters
                    .iter()
                    .any(|one| one.eq_ignore_ascii_case(&self.settings.datacenter))
        };

        let policies = sources
            .policies
            .iter()
            .filter_map(|id| registry.acl_policy(id));
        for policy in policies.filter(|policy| here(&policy.datacenters)) {
            sets.push(self.rules_of(policy)?);
        }

        // The identity of a service or a node stands for the rules of a template.
        let services = sources.services.iter().filter(|row| here(&row.datacenters));
        sets.extend(services.map(|row| Arc::new(Template::Service.rules(&row.service))));
        let nodes = sources
            .nodes
            .iter()
            .filter(|row| here(std::slice::from_ref(&row.datacenter)));
        sets.extend(nodes.map(|row| Arc::new(Template::Node.rules(&row.node))));

        for row in sources
            .templated
            .iter()
            .filter(|row| here(&row.datacenters))
        {
            let template = Template::from_name(&row.template);
            let template = template
                .ok_or_else(|| InvalidRules(format!("unknown template {:?}", row.template)))?;
            sets.push(Arc::new(template.rules(&row.name)));
        }
        Ok(())
    }

    fn rules_of(&self, policy: &PolicyRow) -> Result<Arc<RuleSet>, InvalidRules> {
        match &*policy.id {
            MANAGEMENT => return Ok(Arc::new(templates::everything())),
            READ_ONLY => return Ok(Arc::new(templates::reading_everything())),
            _ => {}
        }
        let key = (policy.hash.clone(), policy.modified);
        self.parsed_policies.get_or_insert_with(&key, || {
            RuleSet::read_known(&policy.rules).map(|(rules, _)| Arc::new(rules))
        })
    }

    /// The permissions of the recovery token, for operators when no other token works.
    fn recovery(&self) -> Rights {
        let node = &*self.settings.node_name;
        let rule = |resource, label, grant| Rule {
            resource,
            label,
            grant,
        };
        let rules = RuleSet::of(vec![
            rule(Resource::Agent, Label::Exact(node.into()), Grant::Write),
            rule(Resource::Node, Label::Prefix("".into()), Grant::Read),
        ]);
        let accessor = format!("agent-recovery:{node}").into();
        self.rights(accessor, Authority::of([&rules], self.fallback()), None)
    }
}

#[cfg(test)]
mod tests;
