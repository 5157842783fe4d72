//! The table of checks, with an index of those that do not pass.

use std::ops::Deref;
use std::sync::Arc;

use callboard_proto::{CheckId, CheckStatus, InstanceId, NodeName};
use imbl::OrdMap;

use crate::row::{CheckRow, DetailList, HasRows};

/// The node, the instance (none for a check of the node) and the id.
type Place = (NodeName, InstanceId, CheckId);

/// All checks. It is read as the map of its rows, and changed only through its methods.
#[derive(Debug, Clone, Default)]
pub(crate) struct CheckTable {
    rows: OrdMap<Place, Arc<CheckRow>>,
    /// Derived from the rows, and in no checkpoint. Passing checks are left out, because they are
    /// nearly all.
    failing: OrdMap<(CheckStatus, NodeName, CheckId), InstanceId>,
}

impl Deref for CheckTable {
    type Target = OrdMap<Place, Arc<CheckRow>>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

impl HasRows for CheckTable {
    fn list_details(&self, list: &mut DetailList) {
        self.rows.list_details(list);
    }

    fn take_details(&mut self, list: &mut DetailList) {
        // The status is no detail, so the index stays right.
        self.rows.take_details(list);
    }
}

impl CheckTable {
    pub(crate) fn insert(&mut self, place: Place, check: Arc<CheckRow>) {
        let status = check.status;
        if let Some(former) = self.rows.insert(place.clone(), check) {
            self.forget_failure(&place, &former);
        }
        if status != CheckStatus::Passing {
            let (node, instance, id) = place;
            self.failing.insert((status, node, id), instance);
        }
    }

    pub(crate) fn remove(&mut self, place: &Place) -> Option<Arc<CheckRow>> {
        let check = self.rows.remove(place)?;
        self.forget_failure(place, &check);
        Some(check)
    }

    /// The checks with the status `warning` or `critical`, by node and id.
    pub(crate) fn failing(&self, status: CheckStatus) -> impl Iterator<Item = &Arc<CheckRow>> {
        self.failing
            .range((status, NodeName::none(), CheckId::none())..)
            .take_while(move |((other, ..), _)| *other == status)
            .filter_map(|((_, node, id), instance)| {
                self.rows.get(&(node.clone(), instance.clone(), id.clone()))
            })
    }

    fn forget_failure(&mut self, (node, _, id): &Place, check: &CheckRow) {
        if check.status != CheckStatus::Passing {
            self.failing
                .remove(&(check.status, node.clone(), id.clone()));
        }
    }
}
