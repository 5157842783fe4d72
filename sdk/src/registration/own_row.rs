//! Recognizes the instance of this process in a snapshot of its service.
//!
//! The ID alone does not tell: it is unique only on a node, and by default the same on every node.
//! So the mark that `identity` puts into the metadata of each registration decides.

use callboard_proto::api::agent::OWNER_META;

use super::mark::Mark;
use super::state::SharedState;
use crate::endpoint::Endpoint;
use crate::snapshot::Snapshot;

/// What tells one registration from all others.
#[derive(Debug)]
pub(super) struct OwnRow {
    pub(super) service: String,
    pub(super) mark: Mark,
    /// Whether the application chose the ID.
    pub(super) has_given_id: bool,
}

impl OwnRow {
    /// Reports whether `row`, which `snapshot` lists, stands for the registration with this state.
    pub(super) fn is(&self, row: &Endpoint, state: &SharedState, snapshot: &Snapshot) -> bool {
        let id = state.instance();
        let has_registered = || state.published.borrow().registrations > 0;
        match row.meta().get(OWNER_META).map(String::as_str) {
            // Its row at a former node may have another ID.
            Some(mark) if mark == self.mark.as_str() => true,
            _ if row.id() != id => false,
            // A later process has taken over. Before the first registration, the marks are ordered
            // only by the clock, which may have been wrong.
            Some(mark) if mark > self.mark.as_str() && has_registered() => false,
            // After a restart, the row is that of the earlier process until the registry has
            // replaced it. In an outage that takes long, and no other instance takes its keys.
            Some(_) | None => self.has_given_id && self.is_only_row(id, snapshot),
        }
    }

    fn is_only_row(&self, id: &str, snapshot: &Snapshot) -> bool {
        let members = snapshot.members().iter();
        let rows = members.filter(|member| member.endpoint().id() == id);
        snapshot.service().eq_ignore_ascii_case(&self.service) && rows.count() == 1
    }
}
