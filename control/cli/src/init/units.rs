//! The services in the part of a host: a systemd unit, a token and the variables of each, and the
//! scripts that install them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use super::directory::{self, Directory, Node, failed};
use super::variables::{Variable, for_systemd};
use crate::error::{Failure, Kind};
use crate::output::pretty;

/// Keeps a unit apart from those of packages, such as `redis.service`.
const PREFIX: &str = "callboard-app-";

/// The name of the unit of a service.
pub(super) fn unit_name(service: &str) -> String {
    format!("{PREFIX}{service}")
}

/// What a unit shares with others. It is kept beside the unit.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Uses {
    /// The fixed ports on which it listens.
    pub(super) ports: BTreeSet<u16>,
    /// The services that it calls.
    pub(super) upstreams: BTreeSet<String>,
    /// The names of its variables.
    pub(super) variables: BTreeSet<String>,
}

/// The contents of the files of a service.
pub(super) struct UnitFiles<'a> {
    pub(super) unit: &'a str,
    pub(super) token: &'a str,
    pub(super) variables: &'a [Variable],
    pub(super) uses: &'a Uses,
}

/// The services of one host.
pub(super) struct Units {
    host: String,
    part: PathBuf,
}

impl Units {
    pub(super) fn of(cluster: &Directory, host: &Node) -> Units {
        Units {
            host: host.name.clone(),
            part: cluster.part(&host.name),
        }
    }

    /// The names of the services, in order.
    pub(super) fn services(&self) -> Result<Vec<String>, Failure> {
        let folder = self.folder();
        let entries = fs::read_dir(&folder).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = match entries {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(failed("reading", &folder, &error)),
        };

        let mut services: Vec<_> = entries
            .iter()
            .filter_map(|entry| service_of(&entry.path()))
            .collect();
        services.sort();
        Ok(services)
    }

    /// The secret in the token file of a service.
    pub(super) fn token(&self, service: &str) -> Result<Option<String>, Failure> {
        let text = directory::read_if_any(&self.path(service, "token"))?;
        Ok(text.map(|text| text.trim().to_owned()))
    }

    /// What the unit of a service uses; nothing if that is not recorded.
    pub(super) fn uses(&self, service: &str) -> Result<Uses, Failure> {
        let path = self.path(service, "json");
        let Some(text) = directory::read_if_any(&path)? else {
            return Ok(Uses::default());
        };
        serde_json::from_str(&text).map_err(|error| {
            Failure::caused_by(Kind::Failed, format!("reading {}", path.display()), &error)
        })
    }

    /// Adds a service, or replaces its files.
    pub(super) fn write(&self, service: &str, files: &UnitFiles<'_>) -> Result<(), Failure> {
        directory::replace(&self.path(service, "token"), &format!("{}\n", files.token))?;
        directory::replace(&self.path(service, "json"), &pretty(files.uses)?)?;
        match files.variables {
            [] => delete(&self.path(service, "env"))?,
            variables => directory::replace(&self.path(service, "env"), &for_systemd(variables))?,
        }
        directory::replace(&self.unit_path(service), files.unit)?;
        self.write_script()
    }

    pub(super) fn remove(&self, service: &str) -> Result<(), Failure> {
        for extension in ["token", "json", "env"] {
            delete(&self.path(service, extension))?;
        }
        delete(&self.unit_path(service))?;
        self.write_script()
    }

    /// The script lists the services, because a copy over an earlier one keeps the files of those
    /// that were removed.
    fn write_script(&self) -> Result<(), Failure> {
        let script = include_str!("templates/services.sh")
            .replace("@HOST@", &self.host)
            .replace("@SERVICES@", &self.services()?.join(" "));
        directory::replace(
            &self.part.join("ports.sh"),
            include_str!("templates/ports.sh"),
        )?;
        directory::replace(
            &self.part.join("fixed-ports.sh"),
            include_str!("templates/fixed-ports.sh"),
        )?;
        directory::replace(&self.part.join("services.sh"), &script)
    }

    fn folder(&self) -> PathBuf {
        self.part.join("services")
    }

    fn path(&self, service: &str, extension: &str) -> PathBuf {
        self.folder().join(format!("{service}.{extension}"))
    }

    fn unit_path(&self, service: &str) -> PathBuf {
        self.folder()
            .join(format!("{}.service", unit_name(service)))
    }
}

fn delete(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(failed("deleting", path, &error))
        }
        _ => Ok(()),
    }
}

fn service_of(unit: &Path) -> Option<String> {
    let name = unit.file_name()?.to_str()?.strip_suffix(".service")?;
    name.strip_prefix(PREFIX).map(str::to_owned)
}

/// The steps that bring the services of the directory to these hosts.
pub(super) fn next_steps(cluster: &Directory, hosts: &[Node]) -> String {
    let mut steps = "One host after the other:".to_owned();
    for Node { name, address } in hosts {
        let part = cluster.part(name);
        steps += &format!(
            "\n  copy {} to {address}, and run there: sudo sh {name}/services.sh",
            part.display()
        );
    }
    steps
}
