//! What a server claims about the primary datacenter, and how it proves that it belongs to a
//! federation.

use callboard_proto::Index;
use callboard_proto::text::Text;
use callboard_registry::{PrimaryRow, Registry};
use serde::{Deserialize, Serialize};

use crate::acl::digest;

/// The primary, as a greeting names it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) datacenter: Text,
    epoch: u64,
    /// Empty from a datacenter that has not shared entries yet.
    proof: Text,
}

/// A text that only the datacenters of this row's federation can make for a subject.
#[must_use]
pub fn membership_proof(row: &PrimaryRow, subject: &str) -> Text {
    digest(&(subject, row.federation.reveal()))
}

impl Claim {
    pub(super) fn of(row: &PrimaryRow) -> Claim {
        let proof = membership_proof(row, &format!("{} {}", row.epoch, row.datacenter));
        Claim {
            datacenter: row.datacenter.clone(),
            epoch: row.epoch,
            proof,
        }
    }

    pub(super) fn configured(datacenter: &str) -> Claim {
        Claim {
            datacenter: datacenter.into(),
            ..Claim::default()
        }
    }

    /// The claimed row, if it is of the same federation as `own`.
    pub(super) fn verified(&self, own: &PrimaryRow) -> Option<PrimaryRow> {
        let row = PrimaryRow {
            datacenter: self.datacenter.clone(),
            epoch: self.epoch,
            replicated: Index::ZERO,
            ..own.clone()
        };
        (Claim::of(&row).proof == self.proof).then_some(row)
    }
}

/// How far a secondary has replicated. Of two in one federation, the greater has newer entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Progress {
    /// Comes first, because each primary has indexes of its own.
    epoch: u64,
    replicated: Index,
}

impl Progress {
    /// `None` until a datacenter has replicated.
    pub(super) fn of(registry: &Registry) -> Option<Progress> {
        registry.primary().map(|row| Progress {
            epoch: row.epoch,
            replicated: row.replicated,
        })
    }
}
