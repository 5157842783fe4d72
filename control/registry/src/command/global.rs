//! The entries that the primary datacenter replicates, and the write that brings them to another.

use callboard_proto::acl::rows::{PolicyRow, RoleRow, TokenRow};
use callboard_proto::config_entry::EntryKind;
use callboard_proto::text::Text;
use callboard_proto::{Index, ServiceName};
use serde::{Deserialize, Serialize};

use super::connect::{CaRoot, CaSettings, Hidden};
use super::service_release::Release;

/// Which datacenter is the primary. A datacenter has no such row until it shares its global entries
/// with another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryRow {
    /// Its name.
    pub datacenter: Text,
    /// The number of promotions.
    pub epoch: u64,
    /// A random secret of the datacenters that share their entries, made by the first primary.
    pub federation: Hidden,
    /// The primary's [`global_index`](crate::Registry::global_index) up to which its entries have
    /// arrived.
    pub replicated: Index,
}

impl PrimaryRow {
    /// Whether this row is of a later promotion. Of two at the same time, the later name wins
    /// everywhere.
    #[must_use]
    pub fn outranks(&self, other: &PrimaryRow) -> bool {
        self.federation == other.federation
            && (self.epoch, &self.datacenter) > (other.epoch, &other.datacenter)
    }
}

/// Identifies a global entry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GlobalKey {
    /// A policy, by its id.
    Policy(Text),
    /// A role, by its id.
    Role(Text),
    /// A token that is not local, by its accessor.
    Token(Text),
    /// A config entry, by its kind and folded name.
    Config(EntryKind, Text),
    /// The CA of the mesh.
    Authority,
    /// The last release of a service, by its folded name.
    Release(ServiceName),
}

/// A global entry, with indexes of zero: each datacenter has its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GlobalRow {
    /// A policy.
    Policy(PolicyRow),
    /// A role.
    Role(RoleRow),
    /// A token, with its secret if that is readable. It names no auth method, because those are not
    /// replicated.
    Token(Box<TokenRow>, Option<Hidden>),
    /// A config entry as JSON.
    Config(Text),
    /// The trust domain, the roots and the settings of the CA.
    Authority(Text, Vec<CaRoot>, CaSettings),
    /// The last release of a service.
    Release(Box<Release>),
}

/// Sets the primary, and changes global entries to be as it has them. Applies wholly or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replicate {
    /// The write is a conflict unless this is the present row.
    pub seen: Option<PrimaryRow>,
    /// The new row. The write is a conflict if the present one outranks it.
    pub primary: PrimaryRow,
    /// Removed first.
    pub removed: Vec<GlobalKey>,
    /// Added or replaced.
    pub changed: Vec<GlobalRow>,
}

impl Replicate {}

/// What a [`Fact`] states.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FactKey {
    /// A datacenter has replicated the primary's entries, or was admitted by an operator.
    Admitted(Text),
    /// A datacenter has been the primary, so it needs no token to replicate.
    WasPrimary(Text),
    /// A datacenter gets no links.
    Expelled(Text),
    /// A global token, a policy or a role was deleted.
    Deleted(GlobalKey),
    /// An intention denies the calls to a destination from a source.
    Denied(Text, Text),
}

/// A statement that every datacenter can make, and that outlasts promotions and restores. Of two,
/// the greater one applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fact {
    /// Higher than that of every fact that its datacenter knew.
    pub version: u64,
    /// False once it was taken back.
    pub holds: bool,
}

/// Changes what linked datacenters know of each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Federate {
    /// States facts, or takes them back.
    State(Vec<(FactKey, bool)>),
    /// Takes over the facts of another datacenter.
    Merge(Vec<(FactKey, Fact)>),
    /// Notes that this secondary has followed the primary's restore with this id.
    Followed(Text),
}
