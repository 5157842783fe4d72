//! Recognizes entries that share their rows with the registry, as nearly all do, without a search
//! for each row. Pure.

use std::marker::PhantomData;
use std::sync::Arc;

use callboard_proto::NodeName;
use callboard_registry::Registry;

use super::entry::Registered;

/// The memory addresses of a node's instances and checks.
pub(super) struct RowAddresses<'a> {
    sorted: Vec<usize>,
    /// No other row can get one of the addresses while the registry exists.
    registry: PhantomData<&'a Registry>,
}

impl<'a> RowAddresses<'a> {
    pub(super) fn on(registry: &'a Registry, node: &NodeName) -> Self {
        let checks = registry.checks_by_instance(node).map(address);
        let mut sorted: Vec<_> = registry
            .instances_on(node)
            .map(address)
            .chain(checks)
            .collect();
        sorted.sort_unstable();
        Self {
            sorted,
            registry: PhantomData,
        }
    }

    /// Whether the registry has the very rows of an entry, so that the two cannot differ.
    pub(super) fn contains_all_of(&self, entry: &Registered) -> bool {
        let mut rows = entry
            .instance
            .iter()
            .map(address)
            .chain(entry.checks.iter().map(address));
        rows.all(|row| self.sorted.binary_search(&row).is_ok())
    }
}

fn address<T>(row: &Arc<T>) -> usize {
    Arc::as_ptr(row).addr()
}
