//! What the cluster keeps of a site: the applied description, its history, and what each host has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::description::{Description, Unit};

/// The number of revisions that are kept, with the current one.
pub const REVISIONS_MAX: usize = 50;

/// The site of one datacenter.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Site {
    /// The description in the last revision.
    pub description: Arc<Description>,
    /// The applied files, the oldest first.
    pub revisions: Vec<Arc<Revision>>,
    /// What the hosts have reported, by their names.
    pub hosts: BTreeMap<String, Arc<HostState>>,
    /// Whether it comes from the snapshot of a lost cluster, and no file was applied since. The
    /// hosts may have a later description then.
    pub is_restored: bool,
}

/// A file that was applied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Revision {
    /// Its number, from 1.
    pub number: u64,
    /// Tells it from the revision with the same number in another cluster.
    #[serde(rename = "ID")]
    pub id: String,
    /// When it was applied, in seconds since 1970.
    pub time: u64,
    /// The description of the token that applied it.
    pub author: String,
    /// The file, with its comments.
    pub text: String,
}

/// What the cluster knows of a host. Tokens are named by their accessor ids.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HostState {
    /// The services for which it has got a token, by their names.
    pub units: BTreeMap<String, Installed>,
    /// The services that it has, although no description has placed them there.
    pub strays: BTreeSet<String>,
    /// The token with which it may join, once.
    pub invitation: Option<String>,
    /// The tokens that its node got when it joined.
    pub node_tokens: Vec<String>,
}

/// A service on a host.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Installed {
    /// What the host has installed, and how its start went; missing until it has.
    pub unit: Option<(Unit, Stage)>,
    /// Its token.
    pub token: String,
    /// The token that this one replaces. The running process needs it until its restart.
    pub former_token: Option<String>,
}

/// How the start of a unit went.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// It runs, and passes its checks if it has any.
    Started,
    /// It has ended, or has not passed its checks in time. The host keeps trying.
    Failed,
}

/// A change of a site.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SiteChange {
    /// Applies a file with another description.
    Revise(Arc<Revision>, Arc<Description>),
    /// Applies a file with the present description.
    Confirm,
    /// Replaces what is known of the host with this name.
    Host(String, Arc<HostState>),
}

impl Site {
    /// The number of the last revision; 0 if there is none.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revisions.last().map_or(0, |last| last.number)
    }

    /// The site after a change.
    #[must_use]
    pub fn after(&self, change: SiteChange) -> Site {
        let mut site = self.clone();
        match change {
            SiteChange::Revise(revision, description) => {
                site.revisions.push(revision);
                let excess = site.revisions.len().saturating_sub(REVISIONS_MAX);
                site.revisions.drain(..excess);
                site.description = description;
                site.is_restored = false;
            }
            SiteChange::Confirm => site.is_restored = false,
            SiteChange::Host(name, state) if *state == HostState::default() => {
                site.hosts.remove(&name);
            }
            SiteChange::Host(name, state) => {
                site.hosts.insert(name, state);
            }
        }
        site
    }
}
