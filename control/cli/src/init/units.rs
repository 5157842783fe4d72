//! The services in the part of a host: a systemd unit and a token for each, and the script that
//! installs them.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::directory::{self, Directory, Node, failed};
use crate::error::Failure;

/// Keeps a unit apart from those of packages, such as `redis.service`.
const PREFIX: &str = "callboard-app-";

/// The name of the unit of a service.
pub(super) fn unit_name(service: &str) -> String {
    format!("{PREFIX}{service}")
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
        let text = directory::read_if_any(&self.token_path(service))?;
        Ok(text.map(|text| text.trim().to_owned()))
    }

    /// Adds a service, or replaces its files.
    pub(super) fn write(&self, service: &str, unit: &str, token: &str) -> Result<(), Failure> {
        directory::replace(&self.token_path(service), &format!("{token}\n"))?;
        directory::replace(&self.unit_path(service), unit)?;
        self.write_script()
    }

    pub(super) fn remove(&self, service: &str) -> Result<(), Failure> {
        for path in [self.token_path(service), self.unit_path(service)] {
            match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(failed("deleting", &path, &error));
                }
                _ => {}
            }
        }
        self.write_script()
    }

    /// The script lists the services, because a copy over an earlier one keeps the files of those
    /// that were removed.
    fn write_script(&self) -> Result<(), Failure> {
        let script = include_str!("templates/services.sh")
            .replace("@HOST@", &self.host)
            .replace("@SERVICES@", &self.services()?.join(" "));
        directory::replace(&self.part.join("services.sh"), &script)
    }

    fn folder(&self) -> PathBuf {
        self.part.join("services")
    }

    fn token_path(&self, service: &str) -> PathBuf {
        self.folder().join(format!("{service}.token"))
    }

    fn unit_path(&self, service: &str) -> PathBuf {
        self.folder()
            .join(format!("{}.service", unit_name(service)))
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
