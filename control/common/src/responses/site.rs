//! The bodies of `/v1/site/…`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use callboard_proto::site::{Stage, Unit};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A file to apply.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SiteText {
    /// Its TOML.
    pub text: String,
}

/// The revision that has the description of an applied file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct AppliedRevision {
    /// Its number.
    pub number: u64,
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
}

/// What a host is to run.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct HostPart {
    /// The number of the revision.
    pub revision: u64,
    /// The address of the host; missing if it was taken out of the site.
    pub address: Option<IpAddr>,
    /// Its units, by the names of their services.
    pub units: BTreeMap<String, Unit>,
    /// The services whose last start there has failed.
    pub failed: BTreeSet<String>,
    /// The services whose new unit has failed on the named host, and has started on none. This host
    /// is to keep the unit that works.
    pub failed_elsewhere: BTreeMap<String, String>,
    /// The services that an earlier revision gave it, and that it is to remove.
    pub retired: BTreeSet<String>,
    /// Those of them that move to other hosts, of which none runs them yet. They must stay so long.
    pub moving: BTreeSet<String>,
    /// Whether the revision comes from a snapshot, and so may be older than what the host has.
    pub is_restored: bool,
}

/// What a host has.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostReport {
    /// The number of the revision that it has read.
    pub revision: u64,
    /// Every service that it has, or is about to install. The tokens of all others are deleted.
    pub units: BTreeMap<String, UnitReport>,
}

/// A service on the reporting host.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct UnitReport {
    /// The secret of its token; empty if the host has none.
    pub token: String,
    /// How its start went; missing unless the host has the unit of that revision.
    pub stage: Option<Stage>,
}

impl std::fmt::Debug for UnitReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = f.debug_struct("UnitReport");
        shown.field("stage", &self.stage).finish_non_exhaustive()
    }
}

/// The secret of a token with which a host can join, once.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Invitation {
    /// The secret.
    pub token: String,
    /// For how long it is valid.
    pub lifetime_seconds: u64,
}

/// The secrets of the tokens of a host that has joined.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeTokens {
    /// For the agent itself.
    pub agent: String,
    /// For DNS queries.
    #[serde(rename = "DNS")]
    pub dns: String,
}

/// How far the hosts follow their site.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SiteStatus {
    /// Whether the site comes from a snapshot, so that hosts do not follow it yet.
    pub is_restored: bool,
    /// Every service that a host has, or should have.
    pub units: Vec<UnitStatus>,
}

/// A service on one host.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct UnitStatus {
    /// The host.
    pub host: String,
    /// The service.
    pub service: String,
    /// What the host has last reported.
    pub state: UnitState,
    /// Whether the catalog should have an instance of it.
    pub is_instance: bool,
}

/// A service on a host, compared with the description.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum UnitState {
    /// It was started as described.
    Started,
    /// It was installed as described, and did not start.
    Failed,
    /// The host has not installed it.
    Missing,
    /// The host has it as an earlier revision describes it.
    Outdated,
    /// The host still has it, although it was removed there.
    Retired,
    /// The host has it, although no revision has placed it there.
    Stray,
}
