//! Differences between two states of the registry. Cheap when both share most of their rows.

use std::sync::Arc;

use callboard_proto::kv::KvEntry;
use callboard_proto::{Node, NodeName};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use crate::row::{CheckRow, InstanceRow};
use crate::state::Registry;

/// A row that differs between two states.
#[derive(Debug)]
pub enum RowChange<'a, T> {
    /// The row is new.
    Added(&'a Arc<T>),
    /// The row changed.
    Updated {
        /// The old row.
        before: &'a Arc<T>,
        /// The new row.
        after: &'a Arc<T>,
    },
    /// The row was removed.
    Removed(&'a Arc<T>),
}

/// A difference between the checks of two states.
pub type CheckChange<'a> = RowChange<'a, CheckRow>;

fn since<'a, K: Ord, T: PartialEq>(
    earlier: &'a OrdMap<K, Arc<T>>,
    now: &'a OrdMap<K, Arc<T>>,
) -> impl Iterator<Item = (&'a K, RowChange<'a, T>)> {
    earlier.diff(now).map(|item| match item {
        DiffItem::Add(key, row) => (key, RowChange::Added(row)),
        DiffItem::Update {
            old: (_, before),
            new: (key, after),
        } => (key, RowChange::Updated { before, after }),
        DiffItem::Remove(key, row) => (key, RowChange::Removed(row)),
    })
}

impl Registry {
    /// The nodes that differ from those of an earlier state.
    pub fn nodes_since<'a>(
        &'a self,
        earlier: &'a Registry,
    ) -> impl Iterator<Item = RowChange<'a, Node>> {
        since(&earlier.nodes, &self.nodes).map(|(_, change)| change)
    }

    /// The instances that differ from those of an earlier state, each with the folded name of its
    /// node.
    pub fn instances_since<'a>(
        &'a self,
        earlier: &'a Registry,
    ) -> impl Iterator<Item = (&'a NodeName, RowChange<'a, InstanceRow>)> {
        since(&earlier.instances, &self.instances).map(|((node, _), change)| (node, change))
    }

    /// The checks that differ from those of an earlier state.
    pub fn checks_since<'a>(
        &'a self,
        earlier: &'a Registry,
    ) -> impl Iterator<Item = CheckChange<'a>> {
        since(&earlier.checks, &self.checks).map(|(_, change)| change)
    }

    /// The keys that differ from those of an earlier state.
    pub fn keys_since<'a>(
        &'a self,
        earlier: &'a Registry,
    ) -> impl Iterator<Item = RowChange<'a, KvEntry>> {
        since(&earlier.kv, &self.kv).map(|(_, change)| change)
    }
}
