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
    TemplateVariables, TemplatedPolicy, parse_timestamp, timestamp,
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
    fn a_formatted_time_can_be_parsed() {
        let time = Duration::new(1_763_821_535, 551_730_726);
        assert_eq!(timestamp(time), "2025-11-22T14:25:35.551730726Z");
        assert_eq!(parse_timestamp(&timestamp(time)), Some(time));
        assert_eq!(parse_timestamp("tomorrow"), None);
        assert!(timestamp(Duration::MAX).starts_with("9999-12-31"));
    }

    #[test]
    fn a_request_accepts_every_field_of_an_answer() {
        let token = Token {
            accessor_id: "a".into(),
            secret_id: HIDDEN.into(),
            policies: vec![Link {
                id: "p".into(),
                name: "n".into(),
            }],
            create_time: timestamp(Duration::ZERO),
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
