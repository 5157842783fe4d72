//! `/v1/acl/…`: tokens, policies, roles and logins in requests and responses.
//!
//! Requests accept all fields of responses, because clients write back what they read; fields set
//! by the server (indexes, digests, times) are ignored. A secret is shown only to its holder,
//! otherwise it is [`HIDDEN`].

mod common;
mod login;
mod policy;
mod token;

pub use common::{
    Authorization, HIDDEN, Link, NodeIdentity, PolicySources, ServiceIdentity, TemplateShown,
    TemplateVariables, TemplatedPolicy,
};
pub use login::{AuthMethod, BindVars, BindingRule, LoginRequest};
pub use policy::{Policy, PolicyRequest, Role, RoleRequest};
pub use token::{AgentTokenRequest, BootstrapRequest, Expanded, Token, TokenRequest};

#[cfg(test)]
mod tests {
    use crate::api::decode::{Unknown, from_slice};
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_request_accepts_every_field_of_an_answer() {
        let token = Token {
            accessor_id: "a".into(),
            secret_id: HIDDEN.into(),
            policies: vec![Link {
                id: "p".into(),
                name: "n".into(),
            }],
            create_time: crate::rfc3339::format_nanos(Duration::ZERO),
            legacy: Some(false),
            ..Token::default()
        };
        let request: TokenRequest =
            from_slice(&serde_json::to_vec(&token).unwrap(), Unknown::Refuse).unwrap();
        assert_eq!(
            (request.accessor_id.as_str(), request.policies),
            ("a", token.policies)
        );
        let policy = Policy {
            name: "n".into(),
            rules: Some(String::new()),
            ..Policy::default()
        };
        let request: PolicyRequest =
            from_slice(&serde_json::to_vec(&policy).unwrap(), Unknown::Refuse).unwrap();
        assert_eq!(request.name, "n");
        assert!(from_slice::<TokenRequest>(b"{\"Wings\": 2}", Unknown::Refuse).is_err());
    }

    #[test]
    fn secrets_do_not_print() {
        let request: TokenRequest =
            from_slice(b"{\"SecretID\": \"swordfish\"}", Unknown::Refuse).unwrap();
        let token = Token {
            secret_id: "swordfish".into(),
            id: "swordfish".into(),
            ..Token::default()
        };
        assert!(!format!("{request:?}{token:?}").contains("swordfish"));
    }
}
