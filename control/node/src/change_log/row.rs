//! The rows of the change log, as the API shows them.

use callboard_cluster::acl::Access;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::rfc3339;
use callboard_proto::text::{Text, clip};
use callboard_proto::{CheckId, CheckStatus, Index, InstanceId, NodeName, ServiceName};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};

/// The kind of object that changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RowKind {
    /// A service: it got its first instance, or lost its last one.
    Service,
    /// An instance of a service.
    Instance,
    /// A node.
    Node,
    /// The status of a check.
    Check,
    /// A key.
    Key,
    /// The leader of the cluster.
    Leader,
    /// The whole registry.
    Registry,
}

impl RowKind {
    const ALL: [RowKind; 7] = [
        RowKind::Service,
        RowKind::Instance,
        RowKind::Node,
        RowKind::Check,
        RowKind::Key,
        RowKind::Leader,
        RowKind::Registry,
    ];

    fn as_str(self) -> &'static str {
        match self {
            RowKind::Service => "service",
            RowKind::Instance => "instance",
            RowKind::Node => "node",
            RowKind::Check => "check",
            RowKind::Key => "key",
            RowKind::Leader => "leader",
            RowKind::Registry => "registry",
        }
    }

    /// Parses the text of a request.
    ///
    /// # Errors
    /// Names the accepted texts.
    pub fn parse(text: &str) -> Result<RowKind, String> {
        RowKind::ALL
            .into_iter()
            .find(|kind| kind.as_str() == text)
            .ok_or_else(|| {
                let known = RowKind::ALL.map(RowKind::as_str).join(", ");
                let text = clip(text);
                format!("Invalid kind {text:?}: it must be one of {known}")
            })
    }
}

/// The kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Change {
    /// A service got its first instance.
    Added,
    /// A service lost its last instance, or a check was deregistered.
    Removed,
    /// A node or an instance is new.
    Registered,
    /// A node or an instance has other data.
    Changed,
    /// A node or an instance was removed.
    Deregistered,
    /// The new status of a check.
    Passing,
    /// The new status of a check.
    Warning,
    /// The new status of a check.
    Critical,
    /// A key was created or has another value.
    Set,
    /// A key was deleted.
    Deleted,
    /// A session acquired the lock of a key.
    Locked,
    /// The lock of a key was released.
    Unlocked,
    /// A node became the leader.
    Elected,
    /// There is no leader.
    Lost,
    /// The registry was replaced by a snapshot.
    Restored,
}

impl From<CheckStatus> for Change {
    fn from(status: CheckStatus) -> Change {
        match status {
            CheckStatus::Passing => Change::Passing,
            CheckStatus::Warning => Change::Warning,
            CheckStatus::Critical => Change::Critical,
        }
    }
}

/// A time in microseconds since 1970; in JSON in RFC 3339 format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema)]
#[schemars(transparent)]
pub struct Moment(#[schemars(with = "String")] pub(super) u64);

impl Serialize for Moment {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_micros(self.0);
        serializer.collect_str(&rfc3339::format_millis(time))
    }
}

/// A change. Fields that do not apply are left out.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ChangeRow {
    #[serde(rename = "ID")]
    /// Increases from row to row: the time at which this server learned of the change, in
    /// microseconds since 1970.
    pub id: u64,
    /// The same time, in RFC 3339 format.
    pub time: Moment,
    /// The index of the registry.
    pub index: Index,
    /// The kind of object that changed.
    pub kind: RowKind,
    /// The kind of change.
    pub action: Change,
    #[serde(skip_serializing_if = "NodeName::is_none")]
    /// The node.
    pub node: NodeName,
    #[serde(skip_serializing_if = "ServiceName::is_none")]
    /// The service.
    pub service: ServiceName,
    #[serde(rename = "ServiceID", skip_serializing_if = "InstanceId::is_none")]
    /// The instance.
    pub instance: InstanceId,
    #[serde(rename = "CheckID", skip_serializing_if = "CheckId::is_none")]
    /// The check.
    pub check: CheckId,
    #[serde(skip_serializing_if = "is_empty")]
    /// The readable name of the check.
    pub name: Text,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The status of the check before; missing if the check is new.
    pub before: Option<CheckStatus>,
    #[serde(skip_serializing_if = "is_empty")]
    /// The output of the check at that time, at most 1,024 bytes of it.
    pub output: Text,
    #[serde(skip_serializing_if = "is_empty")]
    /// The address of the node or the instance; for an instance with its port.
    pub address: Text,
    #[serde(skip_serializing_if = "is_empty")]
    /// The key.
    pub key: Text,
    #[serde(skip)]
    /// The version in the metadata of the instance.
    pub version: Text,
}

fn is_empty(text: &Text) -> bool {
    text.is_empty()
}

impl ChangeRow {
    /// A row without details. The journal sets its id and its time.
    pub(super) fn new(index: Index, kind: RowKind, action: Change) -> ChangeRow {
        ChangeRow {
            id: 0,
            time: Moment(0),
            index,
            kind,
            action,
            node: NodeName::none(),
            service: ServiceName::none(),
            instance: InstanceId::none(),
            check: CheckId::none(),
            name: Text::default(),
            before: None,
            output: Text::default(),
            address: Text::default(),
            key: Text::default(),
            version: Text::default(),
        }
    }

    /// Whether a caller may see it: it needs the permission to read everything that the row names.
    #[must_use]
    pub fn is_readable(&self, access: &Access) -> bool {
        (self.node.is_none() || access.allows(Resource::Node, self.node.as_str(), Level::Read))
            && (self.service.is_none()
                || access.allows(Resource::Service, self.service.as_str(), Level::Read))
            && (self.kind != RowKind::Key || access.allows(Resource::Key, &self.key, Level::Read))
    }
}

/// Selects rows. Empty fields select all.
#[derive(Debug, Clone, Default)]
pub struct RowFilter {
    /// The kinds.
    pub kinds: Vec<RowKind>,
    /// The node.
    pub node: String,
    /// The service.
    pub service: String,
    /// The id of a check.
    pub check: String,
}

impl RowFilter {
    pub(super) fn selects(&self, row: &ChangeRow) -> bool {
        let fits =
            |wanted: &str, found: &str| wanted.is_empty() || wanted.eq_ignore_ascii_case(found);
        (self.kinds.is_empty() || self.kinds.contains(&row.kind))
            && fits(&self.node, row.node.as_str())
            && fits(&self.service, row.service.as_str())
            && (self.check.is_empty() || self.check == row.check.as_str())
    }
}
