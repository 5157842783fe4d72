//! The deletion indexes of keys, so that the index of a prefix never decreases.

use callboard_proto::Index;
use callboard_proto::text::Text;
use imbl::{OrdMap, OrdSet};

/// How many deleted keys are remembered.
const TOMBSTONES_MAX: usize = 16_384;

/// The indexes of deletions.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tombstones {
    pub(crate) by_key: OrdMap<Text, Index>,
    pub(crate) by_index: OrdSet<(Index, Text)>,
    /// The newest index among discarded tombstones.
    pub(crate) floor: Index,
}

impl Tombstones {
    pub(crate) fn record(&mut self, key: Text, at: Index) {
        self.remove(&key);
        self.by_index.insert((at, key.clone()));
        self.by_key.insert(key, at);
        while self.by_key.len() > TOMBSTONES_MAX {
            let Some((index, key)) = self.by_index.remove_min() else {
                break;
            };
            self.by_key.remove(&key);
            self.floor = index;
        }
    }

    pub(crate) fn remove(&mut self, key: &Text) {
        if let Some(index) = self.by_key.remove(key) {
            self.by_index.remove(&(index, key.clone()));
        }
    }

    /// The index of a key's deletion, or a newer one if it was discarded.
    pub(crate) fn deleted_at(&self, key: &str) -> Index {
        self.by_key.get(key).copied().unwrap_or(self.floor)
    }

    /// The indexes of the deletions below a prefix.
    pub(crate) fn under(&self, prefix: &str) -> impl Iterator<Item = Index> {
        let start: Text = prefix.into();
        let tombstones = self
            .by_key
            .range(start..)
            .take_while(move |(key, _)| key.starts_with(prefix));
        tombstones.map(|(_, index)| *index)
    }
}
