//! The table of the mesh's CA.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::text::Text;
use imbl::Vector;
use serde::{Deserialize, Serialize};

use crate::command::{CaRoot, CaSettings};
use crate::decoder::collected;

/// The CA.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ConnectTable {
    pub(crate) trust_domain: Text,
    #[serde(deserialize_with = "collected::<Vec<Arc<CaRoot>>, _, _>")]
    pub(crate) roots: Vector<Arc<CaRoot>>,
    pub(crate) settings: CaSettings,
    /// The last issued serial number. That of the first root is 1.
    pub(crate) serial: u64,
    /// The index of the last change of roots or settings.
    pub(crate) changed: Index,
}
