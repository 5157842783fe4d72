//! Adds a part to the directory of a running cluster, with the tokens that its files contain: both
//! or neither.

use std::path::{Path, PathBuf};

use callboard_proto::api::acl::Policy;
use callboard_proto::bridge::{PARAMETER, Side};
use serde::Serialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::directory::{self, Directory};
use crate::client::{Api, Target};
use crate::error::Failure;
use crate::output::print_note;

/// Files of a part and their tokens, which are not yet created.
pub(super) struct Addition {
    /// The servers of the directory, whichever cluster the environment names.
    pub(super) api: Api,
    path: PathBuf,
    tokens: Vec<PlannedToken>,
}

/// The request that creates a token. Its ids are chosen here, so that files can name it beforehand.
#[derive(Serialize)]
struct PlannedToken {
    #[serde(rename = "AccessorID")]
    accessor: String,
    #[serde(rename = "SecretID")]
    secret: String,
    #[serde(rename = "Description")]
    description: String,
    /// Its policies and identities.
    #[serde(flatten)]
    links: Value,
}

impl Addition {
    /// Checks that the name is free, and that the cluster accepts the management token.
    pub(super) async fn begin(cluster: &Directory, name: &str) -> Result<Addition, Failure> {
        let path = cluster.part(name);
        let hint = "files are never overwritten; -remove takes a host out of the cluster. For \
                    anything else, delete the directory and its tokens";
        directory::check_absent(&path).map_err(|failure| failure.hint(hint))?;
        Ok(Addition {
            api: cluster.connect().await?,
            path,
            tokens: Vec::new(),
        })
    }

    /// Creates a policy. One of its name is left from an earlier run if that failed later, or if its
    /// directory was deleted.
    pub(super) async fn policy(&self, policy: Value) -> Result<(), Failure> {
        let target = Target::new("/v1/acl/policies");
        let policies: Vec<Policy> = self.api.json("listing the policies", target).await?;
        if !policies.iter().any(|known| policy["Name"] == *known.name) {
            let target = Target::new("/v1/acl/policy");
            self.api
                .put_json("creating a policy", target, &policy)
                .await?;
        }
        Ok(())
    }

    /// Plans a token and returns its secret. It is global, because other datacenters check it when
    /// their services are read.
    pub(super) fn token(&mut self, description: String, links: Value) -> String {
        let secret = Uuid::new_v4().to_string();
        self.tokens.push(PlannedToken {
            accessor: Uuid::new_v4().to_string(),
            secret: secret.clone(),
            description,
            links,
        });
        secret
    }

    /// Creates the tokens in the cluster, and then the subdirectory with the files that contain them,
    /// whose path is returned. If a step fails, the tokens are deleted again.
    pub(super) async fn create(
        self,
        files: &[(impl AsRef<Path>, String)],
    ) -> Result<PathBuf, Failure> {
        let mut sent = 0;
        let created = async {
            for token in &self.tokens {
                // Counted before it is sent, because a request that fails may still have taken
                // effect.
                sent += 1;
                self.api
                    .put_json(
                        "creating a token",
                        in_callboard(Target::new("/v1/acl/token")),
                        &json!(token),
                    )
                    .await?;
            }
            directory::write(&self.path, files)
        };
        let Err(failure) = created.await else {
            return Ok(self.path);
        };

        // Without their files the tokens have no use, so those that may exist are deleted again.
        for PlannedToken { accessor, .. } in &self.tokens[..sent] {
            if let Err(error) = self
                .api
                .delete(
                    "deleting it",
                    in_callboard(Target::of("/v1/acl/token/", accessor)),
                )
                .await
            {
                print_note(format!(
                    "warning: the unused token {accessor} may be left: {}",
                    error.line()
                ));
            }
        }
        Err(failure)
    }
}

/// Keeps a request from going to Consul during a move: only Callboard checks these tokens, and an
/// older Consul refuses their identities and templates.
fn in_callboard(target: Target) -> Target {
    target.parameter(PARAMETER, Side::Callboard)
}
