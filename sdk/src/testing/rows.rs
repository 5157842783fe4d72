//! An instance with its checks, and a session, as the registry in memory stores them.

use std::time::Duration;

use callboard_proto::check::Check;
use callboard_proto::definition::Probe;
use callboard_proto::name::{CheckId, InstanceId};
use callboard_proto::session::SessionRow;
use callboard_proto::{CheckStatus, Instance, Node};
use tokio::time::Instant;

/// An instance with its node and checks.
#[derive(Debug, Clone)]
pub struct Row {
    /// Its node.
    pub node: Node,
    /// The instance.
    pub instance: Instance,
    /// Its checks.
    pub checks: Vec<Check>,
    /// When its TTL check becomes critical without a heartbeat.
    pub(super) ttl_deadline: Option<Instant>,
}

impl Row {
    /// Returns the worst status of its checks; passing without checks.
    #[must_use]
    pub fn status(&self) -> CheckStatus {
        self.checks
            .iter()
            .map(|check| check.status)
            .max()
            .unwrap_or(CheckStatus::Passing)
    }

    /// Returns the output of the first check.
    #[must_use]
    pub fn output(&self) -> &str {
        self.checks.first().map_or("", |check| &check.output)
    }
}

pub(super) fn is_ttl(check: &Check) -> bool {
    check
        .definition
        .as_ref()
        .is_some_and(|definition| matches!(definition.probe, Probe::Ttl { .. }))
}

/// Returns the TTL of the first check that has one.
pub(super) fn ttl(checks: &[Check]) -> Option<Duration> {
    checks
        .iter()
        .find_map(|check| match check.definition.as_ref()?.probe {
            Probe::Ttl { ttl } => Some(ttl),
            _ => None,
        })
}

/// Builds the critical check that stands for the maintenance mode of an instance.
pub(super) fn maintenance(row: &Row, id: CheckId, reason: &str) -> Check {
    Check {
        node: row.node.name.clone(),
        id,
        name: "Service Maintenance Mode".into(),
        status: CheckStatus::Critical,
        notes: reason.into(),
        output: "".into(),
        instance: InstanceId::clone(&row.instance.id),
        service: row.instance.service.clone(),
        service_tags: row.instance.tags.clone(),
        kind: "maintenance".into(),
        definition: None,
        shown_definition: "".into(),
        owner: Default::default(),
        created: row.instance.created,
        modified: row.instance.modified,
    }
}

/// A session, and when it expires unless it is renewed.
#[derive(Debug, Clone)]
pub(super) struct SessionState {
    pub(super) row: SessionRow,
    pub(super) expires: Option<Instant>,
}
