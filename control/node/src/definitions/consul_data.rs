//! Adopts the services and checks that a Consul agent left in the data directory.
//!
//! Consul's files are only read, so that it can start on them again. They are adopted once, and
//! again after Consul has changed them.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::{fs, io};

use callboard_cluster::acl::{digest, now};
use callboard_common::private_files;
use callboard_proto::api::agent::ServiceRequest;
use callboard_proto::api::check::{CheckRequest, NewCheck};
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::{CheckId, Instance, InstanceId, Node};
use callboard_registry::{
    Command, Missing, NewCheckRow, NodeUpdate, Prune, Registration, Registry,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tracing::{error, info};

use crate::health::check::Checks;
use crate::local_state::{LocalState, Writer};

/// The file with [`AdoptionRecord`].
const RECORD: &str = "adopted-from-consul.json";

type Invalid = Box<dyn Error + Send + Sync>;

/// What was adopted last.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct AdoptionRecord {
    /// Of the contents of Consul's files.
    digest: String,
    services: BTreeSet<String>,
    checks: BTreeSet<String>,
}

impl AdoptionRecord {
    fn add(&mut self, instance: Option<&Instance>, checks: &[NewCheck]) {
        self.services
            .extend(instance.map(|instance| instance.id.to_string()));
        self.checks
            .extend(checks.iter().map(|new| new.check.id.to_string()));
    }
}

/// Whether the directory has the log of a Consul server, and none of Callboard.
#[must_use]
pub fn is_of_consul_server(folder: &Path) -> bool {
    has_any(folder, &["raft/raft.db", "raft/wal"]) && !has_any(folder, &["log.redb"])
}

/// A data directory that was Consul's.
#[derive(Debug)]
pub struct ConsulData {
    folder: PathBuf,
}

impl ConsulData {
    /// Looks for Consul's files, before the node writes its own. Files beside which an earlier
    /// release ran are outdated, and stay ignored.
    ///
    /// # Errors
    /// If the directory cannot be written.
    pub fn find(folder: &Path) -> io::Result<Option<Self>> {
        // The record is created at the first start only: later, the files of this node would make
        // the directory look like one of Consul.
        let is_first = !has_any(folder, &[RECORD, "local-state", "log.redb"]);
        if is_first && has_any(folder, &["node-id", "services", "checks"]) {
            private_files::replace(&folder.join(RECORD), b"{}")?;
        }
        Ok(has_any(folder, &[RECORD]).then(|| Self {
            folder: folder.to_owned(),
        }))
    }

    /// The id of Consul's node.
    #[must_use]
    pub fn node_id(&self) -> Option<String> {
        let text = fs::read_to_string(self.folder.join("node-id")).ok()?;
        uuid::Uuid::parse_str(text.trim())
            .ok()
            .map(|id| id.to_string())
    }

    /// Registers with this agent the services and checks that a Consul agent left in the data
    /// directory. Each that is invalid is logged and left out.
    ///
    /// # Errors
    /// If a file cannot be read, or the local state cannot be written.
    pub async fn adopt(&self, local: &LocalState, runner: &Checks, node: &Node) -> io::Result<()> {
        let before: AdoptionRecord = serde_json::from_slice(&fs::read(self.folder.join(RECORD))?)?;
        let services = self.files("services")?;
        let checks = self.files("checks")?;
        let states = self.files("checks/state")?;

        // The same files are adopted only once. A second time would bring back what was
        // deregistered here since.
        let mut adopted = AdoptionRecord {
            digest: digest(&(&services, &checks, &states)).to_string(),
            ..AdoptionRecord::default()
        };
        if adopted.digest == before.digest {
            return Ok(());
        }

        for Converted { file, id, rows } in convert(&services, &checks, &states, runner, node) {
            let (instance, checks) = match rows {
                Ok(rows) => rows,
                Err(error) => {
                    error!(
                        %id,
                        %error,
                        "a service or check of Consul is invalid and not adopted; register it again"
                    );
                    continue;
                }
            };

            // All services are registered before the separate checks, so a check whose service is
            // missing at this point will never get it.
            let is_orphan = |new: &NewCheck| lacks_service(new, &local.view(), node);
            if instance.is_none() && checks.iter().any(is_orphan) {
                error!(
                    %id,
                    "a check of Consul is not adopted, because its service is not registered"
                );
                continue;
            }

            adopted.add(instance.as_ref(), &checks);
            let registration = Registration {
                node: node.clone(),
                node_update: NodeUpdate::Ensure,
                instance: instance.map(Into::into),
                checks: NewCheckRow::all(checks),
                checks_replace: false,
            };
            let command = Command::Register(Box::new(registration));
            local
                .keep(writer_of(file), command)
                .await
                .map_err(io::Error::other)?;
        }

        // What an earlier adoption registered, and Consul has since dropped, goes here too.
        for command in removals(&before, &adopted, node) {
            local
                .keep(Writer::Node, command)
                .await
                .map_err(io::Error::other)?;
        }

        // The record comes last, so that an interrupted adoption is repeated.
        info!(
            services = adopted.services.len(),
            checks = adopted.checks.len(),
            "adopted the registrations of Consul; its files are unchanged"
        );
        private_files::replace(&self.folder.join(RECORD), &serde_json::to_vec(&adopted)?)
    }

    /// The JSON files of a subdirectory, by name.
    fn files(&self, name: &str) -> io::Result<Vec<Value>> {
        let paths: BTreeSet<PathBuf> = match fs::read_dir(self.folder.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeSet::new(),
            entries => entries?
                .map(|entry| Ok(entry?.path()))
                .collect::<io::Result<_>>()?,
        };

        let mut files = Vec::new();
        // A file with an extension is an unfinished write.
        for path in paths
            .iter()
            .filter(|path| path.is_file() && path.extension().is_none())
        {
            match serde_json::from_slice(&fs::read(path)?) {
                Ok(file) => files.push(file),
                Err(error) => {
                    error!(
                        path = %path.display(),
                        %error,
                        "a file of Consul is damaged and not adopted"
                    );
                }
            }
        }
        Ok(files)
    }
}

fn has_any(folder: &Path, names: &[&str]) -> bool {
    names.iter().any(|name| folder.join(name).exists())
}

/// Whether a check belongs to a service that is not registered on the node.
fn lacks_service(new: &NewCheck, registry: &Registry, node: &Node) -> bool {
    let service = &new.check.instance;
    !service.is_none() && registry.instance(&node.name, service.as_str()).is_none()
}

/// The permissions that the service or check in a file of Consul was registered with.
fn writer_of(file: &Value) -> Writer {
    let token = file["Token"].as_str().filter(|token| !token.is_empty());
    token.map_or(Writer::Client, |token| Writer::Token(token.into()))
}

/// Removes what was deregistered while the host was back with Consul.
fn removals(before: &AdoptionRecord, now: &AdoptionRecord, node: &Node) -> Vec<Command> {
    let node = || node.name.clone();
    let missing = Missing::Ignore;
    let checks = before
        .checks
        .difference(&now.checks)
        .filter_map(|id| CheckId::parse(id).ok());
    let services = before
        .services
        .difference(&now.services)
        .filter_map(|id| InstanceId::parse(id).ok());
    let services = services.map(|id| Command::DeregisterInstance {
        node: node(),
        id,
        prune: Prune::Keep,
        missing,
    });
    checks
        .map(|id| Command::DeregisterCheck {
            node: node(),
            id,
            missing,
        })
        .chain(services)
        .collect()
}

/// A service of Consul with its checks, or a check that belongs to none of its services.
struct Converted<'a> {
    file: &'a Value,
    id: &'a Value,
    rows: Result<(Option<Instance>, Vec<NewCheck>), Invalid>,
}

/// Converts Consul's files into the rows to register.
fn convert<'a>(
    services: &'a [Value],
    checks: &'a [Value],
    states: &[Value],
    runner: &Checks,
    node: &Node,
) -> Vec<Converted<'a>> {
    let allowed_check = |file: &Value| -> Result<NewCheck, Invalid> {
        let new = check(file, states, node)?;
        runner.allows(&new.check)?;
        Ok(new)
    };
    let mut found = Vec::new();

    // A service without one of its checks could pass while it is down, so it is adopted with all or
    // not at all.
    for file in services {
        let rows = instance(file).and_then(|instance| {
            let own = checks.iter().filter(|check| belongs(check, file));
            Ok((
                Some(instance),
                own.map(allowed_check).collect::<Result<_, _>>()?,
            ))
        });
        let id = &file["Service"]["ID"];
        found.push(Converted { file, id, rows });
    }

    for file in checks {
        if !services.iter().any(|service| belongs(file, service)) {
            let rows = allowed_check(file).map(|new| (None, vec![new]));
            let id = &file["Check"]["CheckID"];
            found.push(Converted { file, id, rows });
        }
    }
    found
}

fn belongs(check: &Value, service: &Value) -> bool {
    check["Check"]["ServiceID"] == service["Service"]["ID"]
}

/// Converts the file of a service. It has the form of a response, which differs from that of a
/// registration in the key of the name, and in an empty `Proxy` for plain services.
fn instance(file: &Value) -> Result<Instance, Invalid> {
    let mut service = file["Service"]
        .as_object()
        .ok_or("the file has no service")?
        .clone();
    let name = service.remove("Service").unwrap_or_default();
    service.insert("Name".to_owned(), name);
    if service.get("Kind").is_none_or(|kind| kind == "") {
        service.remove("Proxy");
    }
    Ok(
        from_slice::<ServiceRequest>(&serde_json::to_vec(&service)?, Unknown::Ignore)?
            .instance()?,
    )
}

/// Converts the file in which a Consul agent stored a check into a registration of that check.
/// `states` are the files in which Consul keeps the last heartbeats.
fn check(file: &Value, states: &[Value], node: &Node) -> Result<NewCheck, Invalid> {
    let row = &file["Check"];
    // The check of maintenance mode has no definition. It gets an arbitrary TTL to pass the
    // validation, and loses it again below.
    let is_maintenance = !file["ChkType"].is_object();
    let mut request = if is_maintenance {
        json!({"TTL": "1h"})
    } else {
        file["ChkType"].clone()
    };
    for field in ["CheckID", "Name", "Notes", "Status"] {
        request[field] = row[field].clone();
    }

    // A heartbeat that has not expired is newer than the status in the check's file.
    let is_current = |state: &&Value| state["Expires"].as_u64() > Some(now().as_secs());
    if let Some(state) = states
        .iter()
        .filter(is_current)
        .find(|state| state["CheckID"] == row["CheckID"])
    {
        request["Status"] = state["Status"].clone();
    }

    let instance = match row["ServiceID"].as_str().unwrap_or_default() {
        "" => InstanceId::none(),
        id => InstanceId::parse(id)?,
    };
    let request: CheckRequest = from_slice(&serde_json::to_vec(&request)?, Unknown::Ignore)?;
    let mut new = request.validate(&node.name, instance, row["CheckID"].as_str(), None)?;
    if is_maintenance {
        new.check.kind = "maintenance".into();
        new.check.definition = None;
    }
    Ok(new)
}
