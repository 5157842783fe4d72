//! The writes of one writer and their responses. After a kill, a node may show the last
//! acknowledged value or the one whose write was interrupted; never an older one, and never a
//! mixture.

use std::collections::BTreeMap;

/// A value; `None` when there is none.
pub(crate) type Value = Option<u64>;

/// The state of one key or instance.
#[derive(Debug, Clone, Default)]
pub(crate) struct Entry {
    /// The value after the last acknowledged write.
    pub(crate) acknowledged: Value,
    /// What a write without a response wanted: it may have taken effect.
    pub(crate) unknown: Option<Value>,
}

impl Entry {
    /// Whether a node may show this value.
    pub(crate) fn allows(&self, shown: Value) -> bool {
        shown == self.acknowledged || Some(shown) == self.unknown
    }

    /// Records the shown value as the actual one.
    pub(crate) fn settle(&mut self, shown: Value) {
        self.acknowledged = shown;
        self.unknown = None;
    }
}

/// The keys or instances of one writer.
pub(crate) type Ledger = BTreeMap<String, Entry>;

#[test]
fn a_ledger_allows_the_acknowledged_and_the_unknown_value() {
    let mut entry = Entry {
        acknowledged: Some(3),
        unknown: Some(Some(4)),
    };
    assert!(entry.allows(Some(3)) && entry.allows(Some(4)));
    assert!(!entry.allows(Some(2)) && !entry.allows(None));
    entry.unknown = Some(None);
    assert!(entry.allows(Some(3)) && entry.allows(None), "a removal");
    assert!(Entry::default().allows(None) && !Entry::default().allows(Some(1)));
}
