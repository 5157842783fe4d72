//! Decides whether the secrets of tokens stay readable.
//!
//! With Consul, holders of `acl:write` read them, and tools such as Terraform and Ansible do. With
//! `acl.hide_secrets = true` only hashes are stored. Without the setting, a cluster stays as it was
//! created.

use callboard_proto::acl::rows::{ANONYMOUS, ANONYMOUS_SECRET, TokenRow};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::acl::HIDDEN;
use callboard_registry::{AclCommand, Registry};

use super::{Access, AclSettings, Secret};
use crate::Cluster;

impl AclSettings {
    /// Whether the secrets of new tokens are stored.
    fn keeps_secrets(&self, registry: &Registry) -> bool {
        // The secret of the anonymous token is public. Where it is stored, the cluster began with
        // readable secrets.
        let hides =
            || registry.acl_token(ANONYMOUS).is_some() && registry.acl_secret(ANONYMOUS).is_none();
        !self.hide_secrets.unwrap_or_else(hides)
    }

    /// Adds the secret to a write that creates a token, if it is to stay readable.
    #[must_use]
    pub fn with_secret(
        &self,
        cluster: &Cluster,
        write: AclCommand,
        secret: Option<&Secret>,
    ) -> AclCommand {
        if self.keeps_secrets(&cluster.registry()) {
            readable(write, secret)
        } else {
            write
        }
    }

    /// The secret of a token as this caller sees it.
    pub fn shown_secret<'r>(
        &self,
        registry: &'r Registry,
        access: &Access,
        token: &TokenRow,
    ) -> &'r str {
        let may_read = self.hide_secrets != Some(true)
            && access.permit(Resource::Acl, "", Level::Write).is_ok();
        registry
            .acl_secret(&token.accessor)
            .filter(|_| may_read)
            .unwrap_or(HIDDEN)
    }
}

/// The write with the secrets of the tokens that it creates.
fn readable(write: AclCommand, secret: Option<&Secret>) -> AclCommand {
    let anonymous = Secret::new(ANONYMOUS_SECRET);
    let secrets = secret.into_iter().chain([&anonymous]);
    write.with_secrets(
        &secrets
            .map(|secret| (secret.hash(), &**secret.reveal()))
            .collect::<Vec<_>>(),
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::seed;
    use super::*;
    use callboard_registry::{ChangedTopics, Command};

    fn seeded(settings: &AclSettings, registry: &mut Registry) -> bool {
        let seed = seed::command(None, Duration::ZERO);
        let seed = if settings.keeps_secrets(registry) {
            readable(seed, None)
        } else {
            seed
        };
        registry.apply(Command::Acl(seed), &mut ChangedTopics::default());
        settings.keeps_secrets(registry)
    }

    #[test]
    fn a_cluster_stays_as_it_began_until_the_setting_is_changed() {
        let with = |hide_secrets| AclSettings {
            hide_secrets,
            ..AclSettings::default()
        };
        let mut new = Registry::default();
        let mut old = Registry::default();
        assert!(seeded(&with(None), &mut new), "a new cluster keeps secrets");
        assert!(!seeded(&with(Some(true)), &mut old));
        assert!(
            !seeded(&with(None), &mut old),
            "one with hashes alone stays so"
        );
        assert!(with(Some(false)).keeps_secrets(&old) && !with(Some(true)).keeps_secrets(&new));
    }
}
