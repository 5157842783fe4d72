//! A service, its instances, and which of them changed last.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use callboard_proto::{Index, InstanceId, NodeName, ServiceName};
use imbl::OrdSet;

/// The maximum number of changes that a service remembers.
const RECENT_MAX: usize = 16;

/// A service.
#[derive(Debug, Clone)]
pub struct ServiceRow {
    /// The name as it was first registered.
    pub name: ServiceName,
    /// The index of the last change that may affect its health response.
    pub index: Index,
    /// Its instances, by node and id.
    pub(crate) members: OrdSet<(NodeName, InstanceId)>,
    /// Saves readers a comparison of all instances. It is in no checkpoint, and no response
    /// depends on it.
    recent: Option<Arc<Recent>>,
}

/// All changes after an index, the oldest first.
#[derive(Debug, Clone)]
struct Recent {
    after: Index,
    changes: VecDeque<(Index, NodeName, InstanceId)>,
}

impl ServiceRow {
    /// A service without instances.
    pub(crate) fn new(name: ServiceName, index: Index) -> ServiceRow {
        ServiceRow {
            name,
            index,
            members: OrdSet::new(),
            recent: None,
        }
    }

    /// Records a change of one instance, with the name of its node as it is shown; `None` if any
    /// may have changed.
    pub(crate) fn touch(&mut self, at: Index, instance: Option<(&NodeName, &InstanceId)>) {
        let after = std::mem::replace(&mut self.index, at);
        let Some((node, id)) = instance.filter(|_| self.members.len() > 1) else {
            self.recent = None;
            return;
        };
        let recent = self.recent.get_or_insert_with(|| {
            Arc::new(Recent {
                after,
                changes: VecDeque::new(),
            })
        });
        let change = (at, node.clone(), id.clone());
        if recent.changes.back() == Some(&change) {
            return;
        }
        let recent = Arc::make_mut(recent);
        if recent.changes.len() >= RECENT_MAX.min(self.members.len())
            && let Some((oldest, ..)) = recent.changes.pop_front()
        {
            recent.after = oldest;
        }
        recent.changes.push_back(change);
    }

    /// The instances that joined, changed or left after an index; `None` if that is not known.
    #[must_use]
    pub fn changed_since(&self, index: Index) -> Option<BTreeSet<(&NodeName, &InstanceId)>> {
        let recent = self
            .recent
            .as_ref()
            .filter(|recent| recent.after <= index)?;
        Some(
            recent
                .changes
                .iter()
                .filter(|(at, ..)| *at > index)
                .map(|(_, node, id)| (node, id))
                .collect(),
        )
    }
}
