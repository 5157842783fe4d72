//! The table of releases.

use std::sync::Arc;

use callboard_proto::ServiceName;
use callboard_proto::config_entry::EntryKind;
use callboard_proto::text::Text;
use imbl::{OrdMap, OrdSet};

use super::config_rows::ConfigRow;
use crate::command::Release;

/// The releases, by the folded name of their service.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReleaseTable {
    /// Oldest first, and never empty. Only the last one can be in effect.
    pub(crate) rows: OrdMap<ServiceName, Vec<Arc<Release>>>,
    /// Derived: the services with a release in effect.
    pub(crate) in_effect: OrdSet<ServiceName>,
    /// Derived: the config entries that callers follow in place of the stored ones.
    pub(crate) rules: OrdMap<(EntryKind, Text), ConfigRow>,
}
