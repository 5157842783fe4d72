//! The difference of two snapshots.
//!
//! Pure. Nothing has to apply a change, since the newest snapshot is always available; a subscriber
//! that missed one compares the two snapshots that it has.

use std::sync::Arc;

use super::{Member, Snapshot};

/// Lists endpoints that joined, left or changed, each sorted by identity.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Change {
    /// Endpoints only the newer snapshot has.
    pub added: Vec<Arc<Member>>,
    /// Endpoints only the older snapshot has, as they were.
    pub removed: Vec<Arc<Member>>,
    /// Endpoints of the same identity whose row differs, as they are now.
    pub updated: Vec<Arc<Member>>,
}

impl Change {
    /// Compares two snapshots of one service.
    #[must_use]
    pub fn between(old: &Snapshot, new: &Snapshot) -> Self {
        let mut change = Self::default();

        // Both snapshots are sorted by identity, so one pass over both finds all differences.
        let mut old_members = old.members().iter().peekable();
        for member in new.members().iter() {
            let identity = member.endpoint().identity();
            while let Some(removed) =
                old_members.next_if(|old| old.endpoint().identity() < identity)
            {
                change.removed.push(Arc::clone(removed));
            }

            let Some(before) = old_members.next_if(|old| old.endpoint().identity() == identity)
            else {
                change.added.push(Arc::clone(member));
                continue;
            };
            // Successive snapshots share unchanged members, which saves most comparisons.
            if !Arc::ptr_eq(before, member) && before.endpoint() != member.endpoint() {
                change.updated.push(Arc::clone(member));
            }
        }

        change.removed.extend(old_members.cloned());
        change
    }

    /// Reports whether the snapshots list the same endpoints.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty() && self.updated.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::endpoint::Endpoint;

    fn snapshot(before: &Snapshot, rows: &BTreeMap<u8, u8>) -> Snapshot {
        let rows = rows.iter().map(|(id, weight)| {
            Endpoint::new(&id.to_string(), "h", 1).weighted((*weight).into(), 1)
        });
        before.next(rows, 1)
    }

    proptest! {
        #[test]
        fn applying_a_change_to_the_old_gives_the_new(
            old in proptest::collection::btree_map(0u8..20, 0u8..3, 0..20),
            new in proptest::collection::btree_map(0u8..20, 0u8..3, 0..20),
        ) {
            let first = snapshot(&Snapshot::empty("web"), &old);
            let second = snapshot(&first, &new);
            let change = Change::between(&first, &second);
            prop_assert_eq!(change.is_empty(), old == new);
            let mut applied = old;
            let id = |m: &Member| m.endpoint().id().parse::<u8>().unwrap();
            let weight = |m: &Member| u8::try_from(m.endpoint().weight_effective()).unwrap();
            for gone in &change.removed {
                prop_assert!(applied.remove(&id(gone)).is_some());
            }
            for come in &change.added {
                prop_assert!(applied.insert(id(come), weight(come)).is_none());
            }
            for differs in &change.updated {
                let before = applied.insert(id(differs), weight(differs));
                prop_assert!(before.is_some() && before != Some(weight(differs)));
            }
            prop_assert_eq!(applied, new);
        }
    }
}
