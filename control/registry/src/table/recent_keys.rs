//! The keys of a table that changed last, which saves readers a look at all of its rows. In no
//! checkpoint.

use callboard_proto::Index;
use callboard_proto::text::Text;
use imbl::Vector;

/// The maximum number of changes that are remembered.
const RECENT_MAX: usize = 16_384;

/// All changes of keys after an index, the oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentKeys {
    after: Index,
    changes: Vector<(Index, Text)>,
}

impl RecentKeys {
    /// Starts to remember the changes after an index.
    pub(crate) fn starting(after: Index) -> RecentKeys {
        RecentKeys {
            after,
            changes: Vector::new(),
        }
    }

    /// Records a change. Remembering more changes than there are `keys` would save no work.
    pub(crate) fn record(&mut self, key: Text, at: Index, keys: usize) {
        self.changes.push_back((at, key));
        while self.changes.len() > RECENT_MAX.min(keys)
            && let Some((oldest, _)) = self.changes.pop_front()
        {
            self.after = oldest;
        }
    }

    pub(crate) fn newest_first(&self) -> impl Iterator<Item = &(Index, Text)> {
        self.changes.iter().rev()
    }

    /// Whether every change after an index is remembered.
    pub(crate) fn covers(&self, index: Index) -> bool {
        self.after <= index
    }
}
