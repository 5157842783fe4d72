//! One entry of the local state: a service with its checks, or a check of its own. Pure.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::check::CheckOwner;
use callboard_proto::condition::Condition;
use callboard_proto::definition::Probe;
use callboard_proto::text::Text;
use callboard_proto::{CheckId, CheckStatus, InstanceId};
use callboard_registry::{CheckRow, DetailList, HasRows as _, InstanceRow};
use serde::{Deserialize, Serialize};

/// Identifies an entry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Key {
    /// A service with its checks.
    Service(InstanceId),
    /// A check of the node, or of a service that was not registered with this agent.
    Check(CheckId),
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::Service(id) => write!(f, "service {id}"),
            Key::Check(id) => write!(f, "check {id}"),
        }
    }
}

/// The permissions that an entry is written with, if the leader checks them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Writer {
    /// The permissions of the node itself.
    Node,
    /// The permissions of clients that send no token.
    Client,
    /// The permissions of the token of the registration.
    Token(Text),
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Writer::Node => "Node",
            Writer::Client => "Client",
            Writer::Token(_) => "Token(<hidden>)",
        })
    }
}

/// The state of one id.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Entry {
    /// The id is registered.
    Registered(Registered),
    /// The id was deregistered, and the registry may still have it.
    Deregistered(Writer),
}

/// The rows of a registered entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredRows", into = "StoredRows")]
pub(super) struct Registered {
    /// The service; `None` for a check of its own.
    pub(super) instance: Option<Arc<InstanceRow>>,
    /// The checks, with their last status and output.
    pub(super) checks: Vec<Arc<CheckRow>>,
    /// The checks whose status the registry does not have yet.
    pub(super) newer: BTreeSet<CheckId>,
    /// The permissions that the entry was registered with.
    pub(super) writer: Writer,
}

/// [`Registered`] in the journal.
#[derive(Serialize, Deserialize)]
struct StoredRows {
    instance: Option<Arc<InstanceRow>>,
    checks: Vec<Arc<CheckRow>>,
    newer: BTreeSet<CheckId>,
    writer: Writer,
    #[serde(default)]
    details: DetailList,
}

impl From<Registered> for StoredRows {
    fn from(rows: Registered) -> StoredRows {
        let mut details = DetailList::default();
        rows.instance.list_details(&mut details);
        rows.checks.list_details(&mut details);
        StoredRows {
            instance: rows.instance,
            checks: rows.checks,
            newer: rows.newer,
            writer: rows.writer,
            details,
        }
    }
}

impl From<StoredRows> for Registered {
    fn from(mut stored: StoredRows) -> Registered {
        stored.instance.take_details(&mut stored.details);
        stored.checks.take_details(&mut stored.details);
        Registered {
            instance: stored.instance,
            checks: stored.checks,
            newer: stored.newer,
            writer: stored.writer,
        }
    }
}

impl Entry {
    /// Adjusts the checks after a start: a status counts only if it is still valid. `stopped` is
    /// the time since the agent stopped, if it did so gracefully.
    pub(super) fn restart(&mut self, stopped: Option<Duration>) {
        let Entry::Registered(registered) = self else {
            return;
        };
        for check in &mut registered.checks {
            // A probe runs again soon. A heartbeat counts if the agent was away for less than the
            // TTL.
            let probe = check
                .definition
                .as_deref()
                .map(|definition| &definition.probe);
            let valid = match probe {
                None => true,
                Some(Probe::Ttl { ttl }) => stopped.is_some_and(|stopped| stopped < *ttl),
                Some(_) => false,
            };
            if !valid {
                let check = Arc::make_mut(check);
                check.status = CheckStatus::Critical;
                check.output = Text::default();
                check.details.condition = Condition::default();
            }
        }
    }
}

/// Whether a check can be registered with the agent of its node: not in the catalog, nor by an
/// application that named the node.
pub(super) fn is_of_agent(check: &CheckRow) -> bool {
    check.owner == CheckOwner::Agent && !check.is_of_application()
}

/// Whether two rows define the same service. Other clients may change the tags if the service
/// allows it.
pub(super) fn same_service(ours: &InstanceRow, theirs: &InstanceRow) -> bool {
    to_restore(ours, Some(theirs)).same_as(theirs)
}

/// The row that the agent writes over a differing one. Tags that other clients may change stay,
/// whatever else they wrote.
pub(super) fn to_restore(ours: &InstanceRow, theirs: Option<&InstanceRow>) -> InstanceRow {
    let mut restored = ours.clone();
    if let Some(theirs) = theirs.filter(|_| ours.enable_tag_override) {
        restored.tags = theirs.tags.clone();
    }
    restored
}

/// Whether two rows define the same check, whatever its status is.
pub(super) fn same_check(ours: &CheckRow, theirs: &CheckRow) -> bool {
    (
        &ours.name,
        &ours.notes,
        &ours.instance,
        &ours.kind,
        &ours.definition,
        &ours.shown_definition,
        &ours.details.reader,
        ours.details.keeper,
        ours.owner,
    ) == (
        &theirs.name,
        &theirs.notes,
        &theirs.instance,
        &theirs.kind,
        &theirs.definition,
        &theirs.shown_definition,
        &theirs.details.reader,
        theirs.details.keeper,
        theirs.owner,
    )
}
