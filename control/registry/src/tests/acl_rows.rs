//! Tokens and policies for tests.

use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::acl::rows::{
    ANONYMOUS, MANAGEMENT, MANAGEMENT_NAME, PolicyRow, READ_ONLY, READ_ONLY_NAME, SecretHash,
    Sources, TokenRow,
};
use callboard_proto::text::Text;
use ring::digest::{SHA256, digest};

use crate::AclCommand;

pub(crate) fn hash(secret: &str) -> SecretHash {
    SecretHash(
        digest(&SHA256, secret.as_bytes())
            .as_ref()
            .try_into()
            .unwrap(),
    )
}

/// A token without permissions.
pub(crate) fn token(secret: &str) -> TokenRow {
    TokenRow {
        accessor: format!("accessor-of-{secret}").into(),
        secret: hash(secret),
        description: Text::default(),
        sources: Sources::default(),
        roles: Vec::new(),
        local: false,
        auth_method: Text::default(),
        expires: None,
        created_at: Duration::ZERO,
        hash: Text::default(),
        created: Index::ZERO,
        modified: Index::ZERO,
    }
}

/// A token with all permissions.
pub(crate) fn management(secret: &str) -> TokenRow {
    TokenRow {
        sources: Sources {
            policies: vec![MANAGEMENT.into()],
            ..Sources::default()
        },
        ..token(secret)
    }
}

/// The command that creates the built-in rows, and a management token if there is a secret for it.
pub(crate) fn seed(secret: Option<&str>) -> AclCommand {
    let policies =
        [(MANAGEMENT, MANAGEMENT_NAME), (READ_ONLY, READ_ONLY_NAME)].map(|(id, name)| PolicyRow {
            id: id.into(),
            name: name.into(),
            description: Text::default(),
            rules: Text::default(),
            datacenters: Vec::new(),
            hash: Text::default(),
            created: Index::ZERO,
            modified: Index::ZERO,
        });
    AclCommand::Seed {
        policies: policies.into(),
        anonymous: Box::new(TokenRow {
            accessor: ANONYMOUS.into(),
            ..token("anonymous")
        }),
        management: secret.map(|secret| Box::new(management(secret))),
    }
}
