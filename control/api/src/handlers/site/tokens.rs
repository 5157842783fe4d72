//! Collects the tokens that a change of a site creates and deletes.

use std::time::Duration;

use callboard_cluster::acl::{Secret, now, seed};
use callboard_proto::acl::rows::{Sources, TokenRow};
use callboard_registry::{AclCommand, Write};

use crate::api::Api;

/// The writes so far.
pub(super) struct Tokens<'a> {
    api: &'a Api,
    pub(super) writes: Vec<AclCommand>,
}

/// A token that exists once the change is made.
pub(super) struct NewToken {
    pub(super) accessor: String,
    pub(super) secret: String,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(api: &'a Api) -> Tokens<'a> {
        Tokens {
            api,
            writes: Vec::new(),
        }
    }

    /// Creates a token. It is global, because other datacenters check it when their services are
    /// read.
    pub(super) fn create(
        &mut self,
        description: &str,
        sources: Sources,
        lifetime: Option<Duration>,
    ) -> NewToken {
        let text = uuid::Uuid::new_v4().to_string();
        let secret = Secret::new(&text);
        let token = seed::digested(TokenRow {
            expires: lifetime.map(|lifetime| now() + lifetime),
            ..seed::token(&secret, description, sources, now())
        });
        let accessor = token.accessor.to_string();

        let write = AclCommand::TokenPut {
            token: Box::new(token),
            write: Write::Create,
        };
        let settings = self.api.acl.settings();
        self.writes
            .push(settings.with_secret(&self.api.cluster, write, Some(&secret)));
        NewToken {
            accessor,
            secret: text,
        }
    }

    /// Deletes the tokens with these accessor ids, as far as they exist.
    pub(super) fn delete(&mut self, accessors: impl IntoIterator<Item = String>) {
        let accessors: Vec<_> = accessors.into_iter().map(Into::into).collect();
        if !accessors.is_empty() {
            self.writes.push(AclCommand::TokensDelete { accessors });
        }
    }
}
