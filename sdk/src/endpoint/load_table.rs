//! The loads of all endpoints of one service, side by side, in blocks that successive snapshots
//! share.
//!
//! Two loads share a cache line, so that those of 100,000 endpoints take three megabytes and a pick
//! finds most of them in the processor's cache. Only the first endpoints have a line each: few
//! endpoints are often called at the same moment and would slow one another. An endpoint keeps its
//! cell as long as its statistics exist, which the guard of a call may hold; then the next endpoint
//! gets it, the lowest cell first. Blocks are kept while the service is known.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::{Arc, Mutex, PoisonError};

use super::{EjectionState, EndpointLoad};

/// Cells per block; a power of two, so that finding one is a shift and a mask.
const BLOCK: usize = 64;
/// The number of endpoints that get a cache line each.
const PADDED_CELLS: u32 = 64;

/// Marks a position without a cell.
pub(crate) const NO_CELL: u32 = u32::MAX;

/// Holds the loads of one service by cell, as a snapshot sees them.
#[derive(Clone, Debug)]
pub(crate) struct LoadTable {
    blocks: Vec<Arc<Block>>,
    shared: Arc<EjectionState>,
    free: Arc<Mutex<Free>>,
}

#[derive(Debug)]
#[repr(C, align(64))]
struct Block {
    loads: [EndpointLoad; BLOCK],
    shared: Arc<EjectionState>,
    free: Arc<Mutex<Free>>,
}

/// The unused cells, of all snapshots of the service.
#[derive(Debug, Default)]
struct Free {
    returned: BinaryHeap<Reverse<u32>>,
    /// The number of cells that have ever been in use.
    allocated: u32,
}

impl Free {
    /// Takes the lowest unused cell.
    fn take(&mut self) -> u32 {
        if let Some(Reverse(cell)) = self.returned.pop() {
            return cell;
        }

        let number = self.allocated;
        self.allocated += 1;

        // The first endpoints get cells 0, 2, 4, …, so that no two of them share a cache line.
        let cell = if number < PADDED_CELLS {
            number * 2
        } else {
            number.saturating_add(PADDED_CELLS)
        };
        assert!(cell < NO_CELL, "endpoints are numbered by 32 bits");
        cell
    }
}

impl LoadTable {
    /// Builds the table of a service without endpoints.
    pub(crate) fn new(shared: &Arc<EjectionState>) -> Self {
        Self {
            blocks: Vec::new(),
            shared: Arc::clone(shared),
            free: Arc::default(),
        }
    }

    /// Returns the load in a cell of an endpoint that this snapshot or an earlier one has.
    #[inline]
    pub(crate) fn get(&self, cell: u32) -> Option<&EndpointLoad> {
        self.blocks
            .get(cell as usize / BLOCK)
            .map(|block| &block.loads[cell as usize % BLOCK])
    }

    /// Assigns a cell to a new endpoint.
    pub(crate) fn cell(&mut self) -> Cell {
        // A thread that panicked while it held the lock left at worst an unused cell.
        let number = self
            .free
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();

        let block = number as usize / BLOCK;
        while self.blocks.len() <= block {
            self.blocks.push(Arc::new(Block {
                loads: std::array::from_fn(|_| EndpointLoad::default()),
                shared: Arc::clone(&self.shared),
                free: Arc::clone(&self.free),
            }));
        }

        Cell {
            block: Arc::clone(&self.blocks[block]),
            number,
        }
    }
}

/// Owns the cell of one endpoint, which is free again when this is dropped.
#[derive(Debug)]
pub(crate) struct Cell {
    block: Arc<Block>,
    number: u32,
}

impl Cell {
    /// Returns the load.
    #[inline]
    pub(super) fn load(&self) -> &EndpointLoad {
        &self.block.loads[self.number as usize % BLOCK]
    }

    /// Returns its number.
    #[inline]
    pub(super) fn number(&self) -> u32 {
        self.number
    }

    /// Returns the ejection state of the service.
    #[inline]
    pub(super) fn shared(&self) -> &Arc<EjectionState> {
        &self.block.shared
    }
}

impl Drop for Cell {
    fn drop(&mut self) {
        self.load().reset();
        self.block
            .free
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .returned
            .push(Reverse(self.number));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> LoadTable {
        LoadTable::new(&Arc::default())
    }

    #[test]
    fn the_first_cells_have_a_cache_line_each_and_the_others_half_of_one() {
        let mut table = table();
        let cells: Vec<Cell> = (0..300).map(|_| table.cell()).collect();
        let line = |cell: &Cell| std::ptr::from_ref(cell.load()) as usize / 64;
        let lines = |cells: &[Cell]| {
            let mut lines: Vec<usize> = cells.iter().map(line).collect();
            lines.dedup();
            lines.len()
        };
        assert_eq!((lines(&cells[..64]), lines(&cells[64..])), (64, 118));
        for cell in &cells {
            assert!(std::ptr::eq(table.get(cell.number()).unwrap(), cell.load()));
        }
        assert!(table.get(NO_CELL).is_none());
    }

    #[test]
    fn a_free_cell_is_reused_cleared_and_the_lowest_first() {
        let mut table = table();
        let mut cells: Vec<Cell> = (0..5).map(|_| table.cell()).collect();
        cells[1].load().begin();
        cells[3].load().begin();
        drop(cells.remove(3));
        drop(cells.remove(1));
        let again = [table.cell(), table.cell(), table.cell()];
        assert_eq!(again.each_ref().map(Cell::number), [2, 6, 10]);
        assert!(again.iter().all(|cell| cell.load().calls() == 0));
    }

    #[test]
    fn two_successors_of_one_snapshot_share_no_cell() {
        let mut one = table();
        let mut other = one.clone();
        let first = one.cell();
        let second = other.cell();
        assert_ne!(first.number(), second.number());
        first.load().begin();
        assert_eq!(second.load().in_flight(), 0);
        drop(first);
        let third = other.cell();
        assert_eq!((third.number(), third.load().in_flight()), (0, 0));
    }
}
