//! Changes of what edges share to get certificates by ACME.

use callboard_proto::Index;
use callboard_proto::api::acme::RowWrite;
use callboard_proto::text::Text;
use serde::{Deserialize, Serialize};

use super::connect::Hidden;

/// A change of the state of the edges with one name. Its outcome is whether it took effect.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AcmeCommand {
    /// Replaces all rows: see `table::stored`.
    Set {
        /// The name of the edges.
        edge: Text,
        /// An `AcmeState` as JSON, so that it can get further fields.
        body: Hidden,
        /// Only if this is the index of its last change; zero means that it must not exist.
        cas: Index,
    },
    /// Removes the state.
    Delete {
        /// The name of the edges.
        edge: Text,
    },
    /// Changes one row.
    Put {
        /// The name of the edges.
        edge: Text,
        /// The change.
        #[serde(with = "super::with_names")]
        write: Box<RowWrite>,
    },
}
