//! Creates, deletes and lists operators' decisions, which outlast the registrations of an instance
//! or a node.

use std::fmt;

use clap::Args;
use serde::{Deserialize, Serialize};

use super::view::{Layout, cell, optional_cell};
use crate::client::{Api, Target, decode};
use crate::error::{CommandResult, Failure};
use crate::flags::{ListFlag, time};

const PATH: &str = "/v1/decisions";

/// A decision as it is listed.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct DecisionRow {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    service: String,
    registered: bool,
    weight: Option<u16>,
    maintenance: Option<String>,
    warning: Option<u16>,
    retention: String,
}

const DECISIONS: Layout<DecisionRow> = Layout {
    what: "decisions",
    name: |row| &row.id,
    node: |row| Some(&row.node),
    columns: &[
        ("ID", |row| cell(&row.id)),
        ("Node", |row| cell(&row.node)),
        ("Service", |row| cell(&row.service)),
        ("Registered", |row| cell(row.registered)),
        ("Weight", |row| optional_cell(row.weight)),
        ("Maintenance", |row| optional_cell(row.maintenance.as_ref())),
    ],
    wide: &[
        ("Warning", |row| optional_cell(row.warning)),
        ("Retention", |row| cell(&row.retention)),
    ],
};

/// How long a decision is kept after its instance or node is deregistered.
#[derive(Debug, Args)]
pub(crate) struct Expiry {
    /// Delete its maintenance and weight once it has been deregistered this long
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = positive_time)]
    forget_after: String,
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.forget_after)
    }
}

fn positive_time(text: &str) -> Result<String, &'static str> {
    match time("-forget-after", text) {
        Ok(time) if !time.is_zero() => Ok(text.to_owned()),
        _ => Err("accepted: a positive time, for example 2h"),
    }
}

/// A kind of decision.
#[derive(Debug, Clone, Copy)]
pub(super) enum DecisionKind {
    Maintenance,
    Weight,
}

/// An operator's decision about an instance or a node.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Decision {
    pub(super) node: String,
    /// Empty for the node itself.
    #[serde(rename = "ServiceID")]
    pub(super) instance: String,
    service_name: String,
    maintenance: Option<String>,
    weight: Option<u16>,
    warning_weight: Option<u16>,
    registered: bool,
    forget_after: String,
}

impl DecisionKind {
    /// The path of this decision about an instance, or about the node if `instance` is empty.
    pub(super) fn target(self, node: &str, instance: &str) -> Target {
        let kind = match self {
            DecisionKind::Maintenance => "maintenance",
            DecisionKind::Weight => "weight",
        };
        Target::of(&format!("{PATH}/{kind}/"), node).maybe("instance", Some(instance))
    }
}

/// Stores a decision.
pub(super) async fn make(
    api: &Api,
    doing: &str,
    target: Target,
    expiry: &Expiry,
) -> Result<(), Failure> {
    let target = target.parameter("forget-after", expiry);
    api.put(doing, target, "").await.map(drop)
}

/// Ends a decision. Returns whether there was one.
pub(super) async fn end(api: &Api, doing: &str, target: Target) -> Result<bool, Failure> {
    decode(doing, &api.delete(doing, target).await?)
}

/// Lists the decisions about deregistered instances with this id, or about deregistered nodes if
/// the id is empty.
pub(super) async fn of_deregistered(api: &Api, instance: &str) -> Result<Vec<Decision>, Failure> {
    let all: Vec<Decision> = api.json("reading the decisions", Target::new(PATH)).await?;
    Ok(all
        .into_iter()
        .filter(|row| !row.registered && row.instance == instance)
        .collect())
}

/// Prints all decisions.
pub(super) async fn list(api: &Api, shape: &ListFlag) -> CommandResult {
    let all: Vec<Decision> = api.json("reading the decisions", Target::new(PATH)).await?;
    let rows: Vec<DecisionRow> = all.into_iter().map(row).collect();
    DECISIONS.print(&rows, shape)
}

fn row(decision: Decision) -> DecisionRow {
    DecisionRow {
        id: decision.instance,
        node: decision.node,
        service: decision.service_name,
        registered: decision.registered,
        weight: decision.weight,
        maintenance: decision.maintenance,
        warning: decision.warning_weight,
        retention: decision.forget_after,
    }
}
