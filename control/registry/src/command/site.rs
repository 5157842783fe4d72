//! Changes of a site.

use callboard_proto::Index;
use callboard_proto::config_entry::EntryKind;
use callboard_proto::site::SiteChange;
use callboard_proto::text::Text;
use serde::{Deserialize, Serialize};

use super::acl::AclCommand;

/// A change of the site of a datacenter, and the writes that follow from it: all or none. The
/// outcome is a conflict if the site or an intention has changed since the proposer read it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SiteCommand {
    /// The name of the datacenter.
    pub datacenter: Text,
    /// The index of the last change of its site; zero means that it must not exist.
    pub cas: Index,
    /// The change.
    #[serde(with = "super::with_names")]
    pub change: SiteChange,
    /// The writes.
    pub writes: Vec<SiteWrite>,
}

/// A write that a change of a site needs. This is no `Command`, so that a log entry cannot nest
/// without a bound.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SiteWrite {
    /// `Command::Acl`.
    Acl(AclCommand),
    /// `Command::ConfigSet`, with the body and the index of the entry.
    SetEntry(Text, Index),
    /// `Command::ConfigDelete`, with the kind, the name and the index of the entry.
    DeleteEntry(EntryKind, Text, Index),
}
