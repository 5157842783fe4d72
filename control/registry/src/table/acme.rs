//! The rows of what edges share to get certificates by ACME.

use callboard_proto::Index;
use callboard_proto::api::acme::StoredAcme;
use serde::{Deserialize, Serialize};

use crate::command::Hidden;

/// The account, the certificates and the orders of the edges with one name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AcmeRow {
    /// An `AcmeState` as JSON.
    pub(crate) body: Hidden,
    /// The index of its last change.
    pub modified: Index,
}

impl AcmeRow {
    /// Returns the state, with its private keys.
    ///
    /// # Errors
    /// When this release cannot read what a later one has stored.
    pub fn read(&self) -> serde_json::Result<StoredAcme> {
        Ok(StoredAcme {
            state: serde_json::from_str(self.body.reveal())?,
            modify_index: self.modified,
        })
    }
}
