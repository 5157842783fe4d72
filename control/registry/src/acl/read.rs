//! Reads the tables of access control.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::acl::rows::{
    AuthMethodRow, BindingRuleRow, PolicyRow, RoleRow, SecretHash, TokenRow,
};

use crate::command::Hidden;
use crate::state::Registry;
use crate::table::folded;
use crate::topic::AclTopic;

impl Registry {
    /// Returns a token by its public id.
    #[must_use]
    pub fn acl_token(&self, accessor: &str) -> Option<&Arc<TokenRow>> {
        self.acl.tokens.get(accessor)
    }

    /// Returns the token with a secret.
    #[must_use]
    pub fn acl_token_of(&self, secret: &SecretHash) -> Option<&Arc<TokenRow>> {
        self.acl.tokens.get(self.acl.by_secret.get(secret)?)
    }

    /// The secret of a token, by its public id; `None` if only the hash is stored.
    #[must_use]
    pub fn acl_secret(&self, accessor: &str) -> Option<&str> {
        self.acl.secrets.get(accessor).map(Hidden::reveal)
    }

    /// All tokens, by accessor.
    pub fn acl_tokens(&self) -> impl Iterator<Item = &Arc<TokenRow>> {
        self.acl.tokens.values()
    }

    /// A policy, by id.
    #[must_use]
    pub fn acl_policy(&self, id: &str) -> Option<&Arc<PolicyRow>> {
        self.acl.policies.get(id)
    }

    /// A policy, by name.
    #[must_use]
    pub fn acl_policy_named(&self, name: &str) -> Option<&Arc<PolicyRow>> {
        self.acl_policies()
            .find(|policy| policy.name.eq_ignore_ascii_case(name))
    }

    /// All policies, by id.
    pub fn acl_policies(&self) -> impl Iterator<Item = &Arc<PolicyRow>> {
        self.acl.policies.values()
    }

    /// A role, by id.
    #[must_use]
    pub fn acl_role(&self, id: &str) -> Option<&Arc<RoleRow>> {
        self.acl.roles.get(id)
    }

    /// A role, by name.
    #[must_use]
    pub fn acl_role_named(&self, name: &str) -> Option<&Arc<RoleRow>> {
        self.acl_roles()
            .find(|role| role.name.eq_ignore_ascii_case(name))
    }

    /// All roles, by id.
    pub fn acl_roles(&self) -> impl Iterator<Item = &Arc<RoleRow>> {
        self.acl.roles.values()
    }

    /// An auth method, by name.
    #[must_use]
    pub fn acl_auth_method(&self, name: &str) -> Option<&Arc<AuthMethodRow>> {
        self.acl.methods.get(&folded(name))
    }

    /// All auth methods, by name.
    pub fn acl_auth_methods(&self) -> impl Iterator<Item = &Arc<AuthMethodRow>> {
        self.acl.methods.values()
    }

    /// A binding rule, by id.
    #[must_use]
    pub fn acl_binding_rule(&self, id: &str) -> Option<&Arc<BindingRuleRow>> {
        self.acl.rules.get(id)
    }

    /// All binding rules, by id.
    pub fn acl_binding_rules(&self) -> impl Iterator<Item = &Arc<BindingRuleRow>> {
        self.acl.rules.values()
    }

    /// The index of the last change or removal in a table of access control.
    #[must_use]
    pub fn acl_index(&self, topic: AclTopic) -> Index {
        let mut changed = self.acl.changed;
        *changed.of(topic)
    }

    /// The index of the bootstrap; zero if it never happened.
    #[must_use]
    pub fn acl_bootstrapped(&self) -> Index {
        self.acl.changed.bootstrapped
    }
}
