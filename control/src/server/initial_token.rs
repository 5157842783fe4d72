//! Decides whether a new leader creates the configured management token, so that a deleted one
//! stays deleted.
//!
//! The token is created with the cluster, and when an operator changes the setting. To notice a
//! change, a server keeps a digest of the last value that took effect in its data directory.

use std::io::ErrorKind;
use std::path::PathBuf;

use callboard_cluster::acl::{Acl, Secret, digest};
use callboard_common::private_files;
use callboard_proto::Index;
use callboard_registry::Registry;
use tracing::{info, warn};

use crate::config::Config;

/// The setting `acl.tokens.initial_management`.
pub(super) struct InitialToken {
    secret: Option<Secret>,
    file: Option<PathBuf>,
    is_changed: bool,
}

impl InitialToken {
    pub(super) fn open(config: &Config) -> InitialToken {
        let directory = config
            .data_dir
            .as_ref()
            .filter(|_| !config.dev && config.cluster.server && config.acl.enabled);
        let file = directory.map(|directory| directory.join("initial-management"));
        let mut token = InitialToken {
            secret: config.acl.initial_management.clone(),
            file,
            is_changed: false,
        };
        match token.file.as_ref().map(std::fs::read) {
            Some(Ok(stored)) => token.is_changed = stored != token.digest(),
            Some(Err(error)) if error.kind() == ErrorKind::NotFound => token.store(),
            Some(Err(error)) => {
                warn!(
                    %error,
                    "could not read the file initial-management; the setting counts as unchanged"
                );
            }
            None => {}
        }
        token
    }

    /// Notes when a changed setting has taken effect, through any server.
    pub(super) fn observe(&mut self, registry: &Registry) {
        if self.is_changed
            && self
                .secret
                .as_ref()
                .is_some_and(|secret| Acl::is_stored(registry, secret))
        {
            self.is_changed = false;
            self.store();
        }
    }

    /// The secret of the token that a new leader has to create.
    pub(super) fn due(&self, registry: &Registry) -> Option<&Secret> {
        let secret = self
            .secret
            .as_ref()
            .filter(|secret| !Acl::is_stored(registry, secret))?;
        if self.is_changed || registry.acl_bootstrapped() == Index::ZERO {
            info!("creating the token of acl.tokens.initial_management");
            return Some(secret);
        }
        warn!(
            "the token of acl.tokens.initial_management no longer exists and is not created \
             again; remove the setting"
        );
        None
    }

    fn digest(&self) -> Vec<u8> {
        digest(&self.secret.as_ref().map(Secret::hash))
            .as_bytes()
            .to_vec()
    }

    fn store(&self) {
        if let Some(Err(error)) = self
            .file
            .as_ref()
            .map(|file| private_files::replace(file, &self.digest()))
        {
            warn!(
                %error,
                "could not write the file initial-management; retrying at the next start"
            );
        }
    }
}
