//! The row of a site.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::site::Site;
use serde::{Deserialize, Serialize};

/// The site of one datacenter.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct SiteRow {
    /// Its description, its history and its hosts.
    #[serde(with = "crate::command::with_names")]
    pub site: Arc<Site>,
    /// The index of the last change.
    pub modified: Index,
}
