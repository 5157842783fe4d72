//! The hosts and services that the file of a site describes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// Settings of the sidecar. Only the sidecar knows them all, so they are passed on as written.
pub type Settings = serde_json::Map<String, serde_json::Value>;

/// What should run where.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Description {
    /// The addresses of the hosts, by their names.
    pub hosts: BTreeMap<String, IpAddr>,
    /// The services and edges, by their names. One has several placements if its hosts differ, as
    /// during a canary release.
    pub services: BTreeMap<String, Vec<Placement>>,
}

/// The hosts that run a service in the same way.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Placement {
    /// Their names.
    pub hosts: BTreeSet<String>,
    /// What each of them runs.
    pub unit: Unit,
}

/// A service as one host runs it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Unit {
    /// What registers it and balances its calls.
    pub kind: UnitKind,
    /// The program and its arguments; empty for an edge.
    pub command: Vec<String>,
    /// The directory in which the command runs.
    pub workdir: Option<String>,
    /// A user of the host. Without one, it gets a user of its own.
    pub user: Option<String>,
    /// Its variables.
    pub env: BTreeMap<String, String>,
    /// The names of the variables that the host must supply.
    pub secrets: BTreeSet<String>,
    /// The version of the application.
    pub version: Option<String>,
    /// The signal that stops the application, if that is not SIGTERM.
    pub stop_signal: Option<String>,
    /// The signals of the sidecar that it passes on to the application too.
    pub forward_signal: Vec<String>,
    /// The other keys of its table.
    pub settings: Settings,
}

/// What registers a service and balances its calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum UnitKind {
    /// A sidecar, which starts the command.
    #[default]
    Sidecar,
    /// The SDK inside the program.
    Sdk,
    /// It is a sidecar that accepts traffic from outside, and has no command.
    Edge,
}

impl Description {
    /// Every unit, with the names of its service and its host.
    pub fn units(&self) -> impl Iterator<Item = (&str, &str, &Unit)> {
        self.services.iter().flat_map(|(service, placements)| {
            placements.iter().flat_map(move |placement| {
                let hosts = placement.hosts.iter();
                hosts.map(move |host| (service.as_str(), host.as_str(), &placement.unit))
            })
        })
    }

    /// The unit of a service on a host.
    #[must_use]
    pub fn unit(&self, service: &str, host: &str) -> Option<&Unit> {
        let mut placements = self.services.get(service)?.iter();
        let placement = placements.find(|it| it.hosts.contains(host))?;
        Some(&placement.unit)
    }

    /// The units of a host, by the names of their services.
    #[must_use]
    pub fn units_on(&self, host: &str) -> BTreeMap<&str, &Unit> {
        let names = self.services.keys().map(String::as_str);
        names
            .filter_map(|service| Some((service, self.unit(service, host)?)))
            .collect()
    }

    /// Adds the unit of a service to a host that has none.
    pub fn place(&mut self, service: &str, host: &str, unit: Unit) {
        let placements = self.services.entry(service.to_owned()).or_default();
        if let Some(equal) = placements.iter_mut().find(|it| it.unit == unit) {
            equal.hosts.insert(host.to_owned());
        } else {
            let hosts = [host.to_owned()].into();
            placements.push(Placement { hosts, unit });
        }

        // Equal descriptions must compare as equal, in whichever order they were built.
        placements.sort_by(|one, other| one.hosts.cmp(&other.hosts));
    }
}

impl Unit {
    /// Whether it speaks raw TCP, as a database does. Two instances that know nothing of each other
    /// must then not take calls at the same time.
    #[must_use]
    pub fn may_keep_data(&self) -> bool {
        let inbound = self.settings.get("inbound");
        inbound.is_some_and(|inbound| inbound["protocol"] == "tcp")
    }

    /// Whether it is registered as an instance, and so can be called. A worker or an edge is not.
    #[must_use]
    pub fn is_instance(&self) -> bool {
        let has_port = self.settings.contains_key("port") || self.settings.contains_key("ports");
        has_port && self.kind != UnitKind::Edge
    }
}
