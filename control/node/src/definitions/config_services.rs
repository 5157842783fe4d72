//! Registers the services and checks that configuration files define.
//!
//! They become local state at start and after a reload. Entries that vanished from the files are
//! deregistered, also if they vanished while the node was stopped: the ids are stored in the data
//! directory. Registrations over HTTP are not touched.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use callboard_cluster::identity::Identity;
use callboard_common::private_files;
use callboard_proto::api::check::NewCheck;
use callboard_proto::api::sidecar::{Sidecar, free_port};
use callboard_proto::api::valid::InvalidRequest;
use callboard_proto::text::Text;
use callboard_proto::{CheckId, Instance, InstanceId};
use callboard_registry::{Command, Missing, NewCheckRow, NodeUpdate, Prune, Registration};
use serde::{Deserialize, Serialize};
use tracing::{error, warn};

use crate::health::check::Checks;
use crate::local_state::{LocalState, WriteError, Writer, Written};

/// One instance with its checks, or a check without an instance.
#[derive(Debug, Clone, PartialEq)]
pub struct Definition {
    /// The instance; `None` for a check without one.
    pub instance: Option<Instance>,
    /// The checks.
    pub checks: Vec<NewCheck>,
    /// The proxy to be registered with the instance; it gets a free port.
    pub sidecar: Option<Sidecar>,
    /// The token that it is registered with, if it has its own.
    pub token: Option<Text>,
}

/// The ids that were registered from files.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct OwnedIds {
    services: BTreeSet<String>,
    checks: BTreeSet<String>,
    /// Whether the node that wrote the file kept local state.
    #[serde(default)]
    local_state: bool,
}

impl OwnedIds {
    /// Reads the list in a file; an empty one if there is no file.
    fn read(path: &Path) -> Result<OwnedIds, DefinitionError> {
        let read = match std::fs::read(path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(io::Error::from),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(OwnedIds::default()),
            Err(error) => Err(error),
        };
        read.map_err(|source| DefinitionError::List {
            path: path.to_owned(),
            source,
        })
    }

    fn of(rows: &[Definition]) -> OwnedIds {
        let services = rows
            .iter()
            .filter_map(|row| row.instance.as_ref())
            .map(|row| row.id.to_string());
        let checks = rows
            .iter()
            .flat_map(|row| &row.checks)
            .map(|new| new.check.id.to_string());
        OwnedIds {
            services: services.collect(),
            checks: checks.collect(),
            local_state: true,
        }
    }

    fn with(&self, other: &OwnedIds) -> OwnedIds {
        OwnedIds {
            services: self.services.union(&other.services).cloned().collect(),
            checks: self.checks.union(&other.checks).cloned().collect(),
            local_state: true,
        }
    }
}

/// Whether a release without local state ran last on a data directory, by its list of registered
/// ids.
#[must_use]
pub fn lacks_local_state(list: &Path) -> bool {
    // An unreadable list is an error of `ConfigServices::open`.
    let ids = std::fs::read(list)
        .ok()
        .and_then(|bytes| serde_json::from_slice::<OwnedIds>(&bytes).ok());
    ids.is_some_and(|ids| !ids.local_state)
}

/// Why definitions could not be registered.
#[derive(Debug, thiserror::Error)]
pub enum DefinitionError {
    /// A definition was rejected. The others are registered.
    #[error("definition of {id:?}: {source}")]
    Write {
        /// The id of the definition.
        id: String,
        /// The reason.
        source: WriteError,
    },
    /// The proxy of a service cannot be registered. Nothing was changed.
    #[error("proxy {id:?}: {source}")]
    Sidecar {
        /// The id of the proxy.
        id: String,
        /// The reason.
        source: InvalidRequest,
    },
    /// The list of registered ids could not be read or written. Nothing was changed.
    #[error("registered ids in {path}: {source}")]
    List {
        /// The file.
        path: PathBuf,
        /// The system's reason.
        source: io::Error,
    },
}

/// Registers the definitions of configuration files.
pub struct ConfigServices {
    local: LocalState,
    checks: Checks,
    identity: Arc<Identity>,
    /// The ports for proxies.
    sidecar_ports: (u16, u16),
    /// The file with the registered ids; `None` keeps them in memory, like the registry in `-dev`
    /// mode.
    list: Option<PathBuf>,
    owned: tokio::sync::Mutex<OwnedIds>,
}

/// Whether to wait until the registry has a definition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    No,
    ForRegistry,
}

impl ConfigServices {
    /// Reads the ids that earlier runs registered.
    ///
    /// # Errors
    /// If the file exists and cannot be read.
    pub fn open(
        local: LocalState,
        checks: Checks,
        identity: Arc<Identity>,
        sidecar_ports: (u16, u16),
        list: Option<PathBuf>,
    ) -> Result<ConfigServices, DefinitionError> {
        let owned = list
            .as_deref()
            .map(OwnedIds::read)
            .transpose()?
            .unwrap_or_default();
        Ok(ConfigServices {
            local,
            checks,
            identity,
            sidecar_ports,
            list,
            owned: tokio::sync::Mutex::new(owned),
        })
    }

    /// Registers new and changed definitions, and deregisters those that are gone.
    ///
    /// # Errors
    /// Names the first definition that was rejected. The others are registered.
    pub async fn apply(&self, rows: Vec<Definition>) -> Result<(), DefinitionError> {
        self.replace(rows, Wait::ForRegistry).await
    }

    /// Like [`Self::apply`], at start: the registry gets the definitions when there is a leader.
    pub async fn apply_first(&self, rows: Vec<Definition>) {
        if let Err(error) = self.replace(rows, Wait::No).await {
            error!(
                error = &error as &dyn std::error::Error,
                "services of the configuration files are not registered"
            );
        }
    }

    /// Registers the services and checks of the configuration files, `rows`, and deregisters those
    /// that the files have dropped.
    ///
    /// `self.owned` has the ids that were registered from files: only those may be deregistered.
    async fn replace(&self, rows: Vec<Definition>, wait: Wait) -> Result<(), DefinitionError> {
        let mut owned = self.owned.lock().await;
        let rows = self.with_sidecars(rows)?;
        // `enable_local_script_checks` allows only the scripts of configuration files. So these are
        // declared as such before their checks are registered and start to run.
        self.checks.set_own(
            rows.iter()
                .flat_map(|row| &row.checks)
                .map(|new| &new.check),
        );

        let wanted = OwnedIds::of(&rows);
        // Saved before the write: after a crash in between, the ids are still known and can be
        // deregistered.
        let old_and_new = owned.with(&wanted);
        if old_and_new != *owned {
            self.save_ids(&old_and_new)?;
        }
        *owned = old_and_new.clone();

        // One rejected definition must not keep the others out of the catalog.
        let mut rejected = None;
        for row in &rows {
            // Writing it again would reset the status of its checks. But its token may be new.
            let instance = row.instance.as_ref();
            if self.local.holds(instance, &row.checks) {
                let writer = self.local.writer_of_definition(row.token.as_ref());
                self.local.set_writer(instance, &row.checks, &writer).await;
            } else if let Err(error) = self.register(row, wait).await {
                rejected.get_or_insert(error);
            }
        }
        // It may have been meant to replace one that would be deregistered below.
        if let Some(error) = rejected {
            return Err(error);
        }
        self.deregister_unwanted(&old_and_new, &wanted, wait)
            .await?;

        // Only once they are deregistered may the ids leave the list.
        if wanted != old_and_new
            && let Err(error) = self.save_ids(&wanted)
        {
            let error = &error as &dyn std::error::Error;
            warn!(
                error,
                "could not store that definitions were removed; the next start deregisters them \
                 again"
            );
        }
        *owned = wanted;
        Ok(())
    }

    /// Deregisters the services and checks among `all` that are not `wanted`.
    async fn deregister_unwanted(
        &self,
        all: &OwnedIds,
        wanted: &OwnedIds,
        wait: Wait,
    ) -> Result<(), DefinitionError> {
        let node = &self.identity.node_name;
        let writer = || self.local.writer_of_definition(None);

        for id in all.services.difference(&wanted.services) {
            if let Ok(instance) = InstanceId::parse(id) {
                let command = Command::DeregisterInstance {
                    node: node.clone(),
                    id: instance,
                    prune: Prune::Keep,
                    missing: Missing::Ignore,
                };
                self.write(id, writer(), command, wait).await?;
            }
        }

        for id in all.checks.difference(&wanted.checks) {
            if let Ok(check) = CheckId::parse(id) {
                let command = Command::DeregisterCheck {
                    node: node.clone(),
                    id: check,
                    missing: Missing::Ignore,
                };
                self.write(id, writer(), command, wait).await?;
            }
        }
        Ok(())
    }

    /// Adds a definition for each sidecar proxy that is nested in a service. A proxy without a
    /// configured port gets its present one, or a free one.
    fn with_sidecars(&self, rows: Vec<Definition>) -> Result<Vec<Definition>, DefinitionError> {
        let registry = self.local.view();
        let node = &self.identity.node_name;
        let mut used: BTreeSet<u16> = registry
            .instances_on(node)
            .map(|instance| instance.port)
            .collect();

        let mut all = Vec::with_capacity(rows.len());
        for mut row in rows {
            let sidecar = row.sidecar.take();
            let token = row.token.clone();
            all.push(row);
            let Some(sidecar) = sidecar else { continue };

            // A proxy that is registered already keeps its port, so that a reload does not move it.
            let id = sidecar.id().to_owned();
            let known = registry.instance(node, &id).map(|instance| instance.port);
            let invalid = |source| DefinitionError::Sidecar {
                id: id.clone(),
                source,
            };
            let port = sidecar
                .port()
                .or_else(|| free_port(self.sidecar_ports, &used, known))
                .ok_or_else(|| {
                    let (first, last) = self.sidecar_ports;
                    invalid(InvalidRequest(format!(
                        "no free port between {first} and {last}"
                    )))
                })?;
            used.insert(port);

            // It is registered after its service, and with the same token.
            let (instance, checks) = sidecar.at(port).validate(node).map_err(invalid)?;
            all.push(Definition {
                instance: Some(instance),
                checks,
                sidecar: None,
                token,
            });
        }
        Ok(all)
    }

    async fn register(&self, row: &Definition, wait: Wait) -> Result<(), DefinitionError> {
        let id = match (&row.instance, row.checks.first()) {
            (Some(instance), _) => instance.id.to_string(),
            (None, Some(new)) => new.check.id.to_string(),
            (None, None) => return Ok(()),
        };

        let registration = Registration {
            node: self.identity.node(),
            node_update: NodeUpdate::Ensure,
            instance: row.instance.clone().map(Into::into),
            checks: NewCheckRow::all(row.checks.clone()),
            checks_replace: false,
        };
        let writer = self.local.writer_of_definition(row.token.as_ref());
        let command = Command::Register(Box::new(registration));
        let written = self.write(&id, writer, command, wait).await?;

        // TTL timers can be restarted only for checks that the registry has.
        if written == Written::Registry {
            let ids = row.checks.iter().map(|new| new.check.id.clone()).collect();
            self.checks.registered(&self.identity.node_name, ids).await;
        }
        Ok(())
    }

    async fn write(
        &self,
        id: &str,
        writer: Writer,
        command: Command,
        wait: Wait,
    ) -> Result<Written, DefinitionError> {
        let written = match wait {
            Wait::No => self.local.keep(writer, command).await,
            Wait::ForRegistry => self.local.write(writer, command).await,
        };
        written.map_err(|source| DefinitionError::Write {
            id: id.to_owned(),
            source,
        })
    }

    fn save_ids(&self, owned: &OwnedIds) -> Result<(), DefinitionError> {
        let Some(path) = &self.list else {
            return Ok(());
        };
        let write = || private_files::replace(path, &serde_json::to_vec(owned)?);
        write().map_err(|source| DefinitionError::List {
            path: path.clone(),
            source,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_shows_whether_a_release_without_local_state_wrote_it() {
        let folder = tempfile::tempdir().unwrap();
        let list = folder.path().join("definitions.json");
        assert!(!lacks_local_state(&list), "a new data folder");
        std::fs::write(&list, r#"{"services":["web"],"checks":[]}"#).unwrap();
        assert!(lacks_local_state(&list));
        std::fs::write(&list, serde_json::to_vec(&OwnedIds::of(&[])).unwrap()).unwrap();
        assert!(!lacks_local_state(&list));
    }
}
