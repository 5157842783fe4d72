//! Arrays of numbers by position: the values that policies read without following a pointer to each
//! endpoint.
//!
//! Successive snapshots share an array until one of its numbers changes. Used by `service_snapshot`
//! only.

use std::borrow::Cow;
use std::sync::Arc;

use super::chunk::Member;
use crate::endpoint::NO_CELL;

/// Marks an endpoint without a slot.
const NO_SLOT: u32 = u32::MAX;
/// Marks an endpoint that does not respond to probes.
const NO_PORT: u16 = 0;

/// Holds the numbers of one snapshot. Slots and ports are optional: each of these columns stays
/// empty until an endpoint has a value for it.
#[derive(Clone, Debug, Default)]
pub(super) struct Columns {
    weights: Arc<[u32]>,
    slots: Arc<[u32]>,
    ports: Arc<[u16]>,
    cells: Arc<[u32]>,
}

impl Columns {
    /// Returns the effective weights; 0 for endpoints that are not eligible, and at vacant
    /// positions.
    #[inline]
    pub(super) fn weights(&self) -> &[u32] {
        &self.weights
    }

    /// Returns the slot that the registry assigned.
    #[inline]
    pub(super) fn slot(&self, at: usize) -> Option<u32> {
        self.slots.get(at).copied().filter(|slot| *slot != NO_SLOT)
    }

    /// Returns the UDP ports for probes, 0 for none; empty when no endpoint has one.
    #[inline]
    pub(super) fn ports(&self) -> &[u16] {
        &self.ports
    }

    /// Returns the cell of the endpoint in the load table.
    #[inline]
    pub(super) fn cell(&self, at: usize) -> Option<u32> {
        self.cells.get(at).copied()
    }

    /// Starts the arrays of the next snapshot.
    pub(super) fn draft(&self) -> Draft<'_> {
        Draft {
            before: self,
            weights: Cow::Borrowed(&self.weights),
            slots: Cow::Borrowed(&self.slots),
            ports: Cow::Borrowed(&self.ports),
            cells: Cow::Borrowed(&self.cells),
        }
    }
}

/// The numbers of a snapshot that is being built.
pub(super) struct Draft<'a> {
    before: &'a Columns,
    weights: Cow<'a, [u32]>,
    slots: Cow<'a, [u32]>,
    ports: Cow<'a, [u16]>,
    cells: Cow<'a, [u32]>,
}

impl Draft<'_> {
    /// Returns the number of positions, the vacant ones included.
    pub(super) fn len(&self) -> usize {
        self.weights.len()
    }

    /// Sets a position, which is at most one past the end.
    pub(super) fn set(&mut self, at: usize, member: &Member) {
        if at == self.len() {
            self.push_vacant();
        }

        // The first slot or port brings its column into use.
        let row = member.endpoint();
        if row.slot().is_some() && self.slots.is_empty() {
            self.slots = vec![NO_SLOT; self.len()].into();
        }
        if row.probe_port().is_some() && self.ports.is_empty() {
            self.ports = vec![NO_PORT; self.len()].into();
        }

        put(&mut self.weights, at, row.weight_effective());
        put(&mut self.cells, at, member.stats().cell());
        put(&mut self.slots, at, row.slot().unwrap_or(NO_SLOT));
        put(&mut self.ports, at, row.probe_port().unwrap_or(NO_PORT));
    }

    /// Adds a vacant position to the columns that are in use.
    fn push_vacant(&mut self) {
        self.weights.to_mut().push(0);
        self.cells.to_mut().push(NO_CELL);
        if !self.slots.is_empty() {
            self.slots.to_mut().push(NO_SLOT);
        }
        if !self.ports.is_empty() {
            self.ports.to_mut().push(NO_PORT);
        }
    }

    /// Clears a position.
    pub(super) fn clear(&mut self, at: usize) {
        put(&mut self.weights, at, 0);
        put(&mut self.cells, at, NO_CELL);
        put(&mut self.slots, at, NO_SLOT);
        put(&mut self.ports, at, NO_PORT);
    }

    /// Returns the finished arrays.
    pub(super) fn finish(self) -> Columns {
        Columns {
            weights: settled(self.weights, &self.before.weights),
            slots: settled(self.slots, &self.before.slots),
            ports: settled(self.ports, &self.before.ports),
            cells: settled(self.cells, &self.before.cells),
        }
    }
}

/// Sets a number where that changes something; an unused column is empty and stays empty.
fn put<T: Copy + PartialEq>(column: &mut Cow<'_, [T]>, at: usize, value: T) {
    if column.get(at).is_some_and(|before| *before != value) {
        column.to_mut()[at] = value;
    }
}

/// Returns a finished column: that of the previous snapshot if nothing changed.
fn settled<T: Copy>(column: Cow<'_, [T]>, before: &Arc<[T]>) -> Arc<[T]> {
    match column {
        Cow::Borrowed(_) => Arc::clone(before),
        Cow::Owned(changed) => changed.into(),
    }
}
