//! Writes to access control, and their refusals.
//!
//! A command contains complete rows, with ids, digests and times chosen by the proposer. Only
//! references, names and immutable fields are checked against the present state.

use callboard_proto::Index;
use callboard_proto::acl::rows::{
    AuthMethodRow, BindingRuleRow, PolicyRow, RoleRow, SecretHash, TokenRow,
};
use callboard_proto::text::Text;
use serde::{Deserialize, Serialize};

use super::connect::Hidden;

/// A write to access control.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AclCommand {
    /// Creates missing built-in rows: policies, the anonymous token, and the configured management
    /// token, which then counts as the bootstrap token.
    Seed {
        /// The built-in policies.
        policies: Vec<PolicyRow>,
        /// The anonymous token.
        anonymous: Box<TokenRow>,
        /// The configured management token. It is created if no token has its secret.
        management: Option<Box<TokenRow>>,
    },
    /// Creates the bootstrap token.
    Bootstrap {
        /// The token.
        token: Box<TokenRow>,
        /// Allows another bootstrap, if this is the index of the last one.
        reset: Option<Index>,
    },
    /// Writes a token.
    TokenPut {
        /// The token. An existing token keeps its secret, locality, auth method and times.
        token: Box<TokenRow>,
        /// Whether the row must be new.
        write: Write,
    },
    /// Removes tokens. Unknown ones are ignored.
    TokensDelete {
        /// Their accessors.
        accessors: Vec<Text>,
    },
    /// Writes a policy.
    PolicyPut {
        /// The policy.
        policy: Box<PolicyRow>,
        /// Whether the row must be new.
        write: Write,
    },
    /// Removes a policy, and all links to it.
    PolicyDelete {
        /// Its id.
        id: Text,
    },
    /// Writes a role.
    RolePut {
        /// The role.
        role: Box<RoleRow>,
        /// Whether the row must be new.
        write: Write,
    },
    /// Removes a role, and all links to it.
    RoleDelete {
        /// Its id.
        id: Text,
    },
    /// Writes an auth method.
    AuthMethodPut {
        /// The method. An existing method keeps its type.
        method: Box<AuthMethodRow>,
        /// Whether the row must be new.
        write: Write,
    },
    /// Removes an auth method with its binding rules and the tokens of its logins.
    AuthMethodDelete {
        /// Its name.
        name: Text,
    },
    /// Writes a binding rule.
    BindingRulePut {
        /// The rule.
        rule: Box<BindingRuleRow>,
        /// Whether the row must be new.
        write: Write,
    },
    /// Removes a binding rule.
    BindingRuleDelete {
        /// Its id.
        id: Text,
    },
    /// Creates tokens whose secrets stay readable.
    WithSecrets {
        /// The write. It is not an `AclCommand`, because a log entry must not be nested without a
        /// limit.
        write: NewTokens,
        /// Accessors and secrets. They are stored for tokens that this write creates.
        secrets: Vec<(Text, Hidden)>,
    },
}

/// A write that creates tokens; see the variants of [`AclCommand`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum NewTokens {
    /// [`AclCommand::Seed`].
    Seed(Vec<PolicyRow>, Box<TokenRow>, Option<Box<TokenRow>>),
    /// [`AclCommand::Bootstrap`].
    Bootstrap(Box<TokenRow>, Option<Index>),
    /// [`AclCommand::TokenPut`] of a new token.
    Create(Box<TokenRow>),
}

impl From<NewTokens> for AclCommand {
    fn from(write: NewTokens) -> AclCommand {
        match write {
            NewTokens::Seed(policies, anonymous, management) => AclCommand::Seed {
                policies,
                anonymous,
                management,
            },
            NewTokens::Bootstrap(token, reset) => AclCommand::Bootstrap { token, reset },
            NewTokens::Create(token) => AclCommand::TokenPut {
                token,
                write: Write::Create,
            },
        }
    }
}

impl AclCommand {
    /// Attaches to this write the readable secrets of the tokens that it creates, so that they are
    /// stored too. A token's row has only the hash of its secret, by which it is found in
    /// `secrets`. A write that creates no token stays as it is.
    #[must_use]
    pub fn with_secrets(self, secrets: &[(SecretHash, &str)]) -> AclCommand {
        let write = match self {
            AclCommand::Seed {
                policies,
                anonymous,
                management,
            } => NewTokens::Seed(policies, anonymous, management),
            AclCommand::Bootstrap { token, reset } => NewTokens::Bootstrap(token, reset),
            AclCommand::TokenPut {
                token,
                write: Write::Create,
            } => NewTokens::Create(token),
            // No wildcard: a write that creates tokens needs a variant of `NewTokens`.
            other @ (AclCommand::TokenPut { .. }
            | AclCommand::TokensDelete { .. }
            | AclCommand::PolicyPut { .. }
            | AclCommand::PolicyDelete { .. }
            | AclCommand::RolePut { .. }
            | AclCommand::RoleDelete { .. }
            | AclCommand::AuthMethodPut { .. }
            | AclCommand::AuthMethodDelete { .. }
            | AclCommand::BindingRulePut { .. }
            | AclCommand::BindingRuleDelete { .. }
            | AclCommand::WithSecrets { .. }) => return other,
        };

        let tokens = match &write {
            NewTokens::Seed(_, anonymous, management) => vec![Some(anonymous), management.as_ref()],
            NewTokens::Bootstrap(token, _) | NewTokens::Create(token) => vec![Some(token)],
        };
        let secret = |token: &TokenRow| {
            let (_, text) = secrets.iter().find(|(hash, _)| *hash == token.secret)?;
            Some((token.accessor.clone(), Hidden::new(text)))
        };
        let secrets = tokens
            .into_iter()
            .flatten()
            .filter_map(|token| secret(token))
            .collect();

        AclCommand::WithSecrets { write, secrets }
    }
}

/// Whether a row must be new or exist already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Write {
    /// The row must be new.
    Create,
    /// The row must exist.
    Update,
}

/// Why a write to access control was refused, in the wording that clients match on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AclRefusal {
    /// The bootstrap has already happened.
    #[error("Permission denied: ACL bootstrap no longer allowed (reset index: {0})")]
    Bootstrapped(Index),
    /// The token does not exist.
    #[error("ACL not found")]
    NoToken,
    /// The policy does not exist.
    #[error("No such ACL policy with ID {0:?}")]
    NoPolicy(Text),
    /// The role does not exist.
    #[error("No such ACL role with ID {0:?}")]
    NoRole(Text),
    /// The auth method does not exist.
    #[error("No such ACL auth method with name {0:?}")]
    NoAuthMethod(Text),
    /// The binding rule does not exist.
    #[error("No such ACL binding rule with ID {0:?}")]
    NoBindingRule(Text),
    /// Another token has the accessor.
    #[error("Invalid Token: AccessorID is already in use")]
    AccessorInUse,
    /// Another token has the secret.
    #[error("Invalid Token: SecretID is already in use")]
    SecretInUse,
    /// The name is in use.
    #[error("Invalid {kind}: A {kind} with Name {name:?} already exists")]
    NameInUse {
        /// `Policy`, `Role` or `AuthMethod`.
        kind: Text,
        /// The name.
        name: Text,
    },
    /// The id is in use.
    #[error("Invalid {kind}: the ID {id:?} is already in use")]
    IdInUse {
        /// `Policy`, `Role` or `BindingRule`.
        kind: Text,
        /// The id.
        id: Text,
    },
    /// A built-in policy cannot be changed.
    #[error("{what} the builtin {name} policy is not permitted")]
    Builtin {
        /// The refused operation.
        what: Text,
        /// Its name.
        name: Text,
    },
    /// The anonymous token cannot be deleted.
    #[error("Delete operation not permitted on the anonymous token")]
    Anonymous,
    /// The type of an auth method cannot be changed.
    #[error("Changing an auth method's Type from {0:?} to {1:?} is not permitted")]
    AuthMethodType(Text, Text),
}
