//! The tables of access control.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::acl::rows::{
    AuthMethodRow, BindingRuleRow, PolicyRow, RoleRow, SecretHash, Sources, TokenRow,
};
use callboard_proto::text::Text;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::config_rows::folded;
use crate::command::Hidden;
use crate::ensure::ensure;
use crate::topic::AclTopic;

/// All tables of access control. Names in keys are lower case.
#[derive(Debug, Clone, Default)]
pub(crate) struct AclTables {
    pub(crate) tokens: OrdMap<Text, Arc<TokenRow>>,
    pub(crate) by_secret: OrdMap<SecretHash, Text>,
    pub(crate) policies: OrdMap<Text, Arc<PolicyRow>>,
    pub(crate) roles: OrdMap<Text, Arc<RoleRow>>,
    pub(crate) methods: OrdMap<Text, Arc<AuthMethodRow>>,
    pub(crate) rules: OrdMap<Text, Arc<BindingRuleRow>>,
    /// Secrets that stay readable, by accessor. Rows have only hashes.
    pub(crate) secrets: OrdMap<Text, Hidden>,
    pub(crate) changed: AclChanged,
}

/// The index of the last change of each table, and of the bootstrap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AclChanged {
    pub(crate) tokens: Index,
    pub(crate) policies: Index,
    pub(crate) roles: Index,
    pub(crate) methods: Index,
    pub(crate) rules: Index,
    pub(crate) bootstrapped: Index,
}

impl AclChanged {
    pub(crate) fn all(self) -> [Index; 6] {
        [
            self.tokens,
            self.policies,
            self.roles,
            self.methods,
            self.rules,
            self.bootstrapped,
        ]
    }

    pub(crate) fn of(&mut self, topic: AclTopic) -> &mut Index {
        match topic {
            AclTopic::Tokens => &mut self.tokens,
            AclTopic::Policies => &mut self.policies,
            AclTopic::Roles => &mut self.roles,
            AclTopic::AuthMethods => &mut self.methods,
            AclTopic::BindingRules => &mut self.rules,
        }
    }
}

/// The tables in a checkpoint.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct AclRows {
    pub(crate) tokens: Vec<Arc<TokenRow>>,
    pub(crate) policies: Vec<Arc<PolicyRow>>,
    pub(crate) roles: Vec<Arc<RoleRow>>,
    pub(crate) methods: Vec<Arc<AuthMethodRow>>,
    pub(crate) rules: Vec<Arc<BindingRuleRow>>,
    pub(crate) changed: AclChanged,
}

fn are_unique(mut names: impl Iterator<Item = Text>) -> bool {
    let mut seen = std::collections::BTreeSet::new();
    names.all(|name| seen.insert(name))
}

impl AclTables {
    pub(crate) fn rows(&self) -> AclRows {
        AclRows {
            tokens: self.tokens.values().cloned().collect(),
            policies: self.policies.values().cloned().collect(),
            roles: self.roles.values().cloned().collect(),
            methods: self.methods.values().cloned().collect(),
            rules: self.rules.values().cloned().collect(),
            changed: self.changed,
        }
    }

    /// Builds the tables from a checkpoint. Readable secrets are stored apart, and added later.
    pub(crate) fn from_rows(rows: AclRows) -> AclTables {
        AclTables {
            by_secret: rows
                .tokens
                .iter()
                .map(|token| (token.secret, token.accessor.clone()))
                .collect(),
            tokens: rows
                .tokens
                .into_iter()
                .map(|row| (row.accessor.clone(), row))
                .collect(),
            policies: rows
                .policies
                .into_iter()
                .map(|row| (row.id.clone(), row))
                .collect(),
            roles: rows
                .roles
                .into_iter()
                .map(|row| (row.id.clone(), row))
                .collect(),
            methods: rows
                .methods
                .into_iter()
                .map(|row| (folded(&row.name), row))
                .collect(),
            rules: rows
                .rules
                .into_iter()
                .map(|row| (row.id.clone(), row))
                .collect(),
            secrets: OrdMap::new(),
            changed: rows.changed,
        }
    }

    /// Checks the invariants of the ACL tables: keys match their rows, links lead to existing rows,
    /// names are unique, and no table is past `index`, that of the registry.
    pub(crate) fn verify(&self, index: Index) -> Result<(), String> {
        for changed in self.changed.all() {
            ensure!(
                changed <= index,
                "a table of access control is at {changed}, past {index}"
            );
        }

        ensure!(
            self.tokens.len() == self.by_secret.len(),
            "a token without its secret"
        );
        let owned = self
            .secrets
            .keys()
            .all(|accessor| self.tokens.contains_key(accessor));
        ensure!(owned, "a readable secret without its token");

        // Links are ids, and a removed row must have been unlinked everywhere.
        let linked = |sources: &Sources| {
            sources
                .policies
                .iter()
                .all(|id| self.policies.contains_key(id))
        };
        for (accessor, token) in &self.tokens {
            ensure!(
                *accessor == token.accessor,
                "token {} stands under {accessor}",
                token.accessor
            );
            ensure!(
                token.modified <= self.changed.tokens,
                "token {accessor} is newer than its table"
            );
            let found = self.by_secret.get(&token.secret) == Some(accessor);
            ensure!(found, "token {accessor} is not found by its secret");
            let roles = token.roles.iter().all(|id| self.roles.contains_key(id));
            ensure!(
                roles && linked(&token.sources),
                "token {accessor} has a link to nothing"
            );
            let method = token.auth_method.is_empty()
                || self.methods.contains_key(&folded(&token.auth_method));
            ensure!(
                method,
                "token {accessor} is of the unknown auth method {}",
                token.auth_method
            );
        }

        for (id, role) in &self.roles {
            ensure!(
                *id == role.id && linked(&role.sources),
                "role {id} is misplaced, or links to nothing"
            );
            ensure!(
                role.modified <= self.changed.roles,
                "role {id} is newer than its table"
            );
        }
        for (id, policy) in &self.policies {
            let fits = *id == policy.id && policy.modified <= self.changed.policies;
            ensure!(fits, "policy {id} is misplaced, or newer than its table");
        }

        // Policies and roles are also looked up by name, without regard to letter case.
        let unique = are_unique(self.policies.values().map(|row| folded(&row.name)))
            && are_unique(self.roles.values().map(|row| folded(&row.name)));
        ensure!(unique, "two policies or two roles have one name");

        for (name, method) in &self.methods {
            let fits = *name == folded(&method.name) && method.modified <= self.changed.methods;
            ensure!(
                fits,
                "auth method {name} is misplaced, or newer than its table"
            );
        }
        for (id, rule) in &self.rules {
            let fits = *id == rule.id && rule.modified <= self.changed.rules;
            ensure!(
                fits,
                "binding rule {id} is misplaced, or newer than its table"
            );
            let method = self.methods.contains_key(&folded(&rule.auth_method));
            ensure!(method, "binding rule {id} is of an unknown auth method");
        }
        Ok(())
    }
}
