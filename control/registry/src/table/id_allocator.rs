//! Allocates small numbers, the lowest free one first.

use imbl::OrdMap;

/// The free numbers as ranges: the exclusive end of each, by its start.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct IdAllocator(OrdMap<u32, u32>);

impl Default for IdAllocator {
    fn default() -> IdAllocator {
        IdAllocator(OrdMap::unit(0, u32::MAX))
    }
}

impl IdAllocator {
    /// Creates an allocator in which some numbers are used, in any order. `None` if a number is
    /// repeated or out of range.
    pub(crate) fn with_used(mut used: Vec<u32>) -> Option<IdAllocator> {
        used.sort_unstable();
        if used.last() == Some(&u32::MAX) {
            return None;
        }
        let mut free = OrdMap::new();
        let mut start = 0;
        for number in used.into_iter().chain([u32::MAX]) {
            if number > start {
                free.insert(start, number);
            } else if number < start {
                return None;
            }
            start = number.saturating_add(1);
        }
        Some(IdAllocator(free))
    }

    /// Allocates the lowest free number.
    pub(crate) fn allocate(&mut self) -> u32 {
        let (start, end) = self
            .0
            .get_min()
            .copied()
            .expect("fewer than 2^32 numbers are used");
        self.0.remove(&start);
        if start + 1 < end {
            self.0.insert(start + 1, end);
        }
        start
    }

    /// Releases an allocated number.
    pub(crate) fn release(&mut self, number: u32) {
        let end = self.0.remove(&(number + 1)).unwrap_or(number + 1);
        let before = self
            .0
            .get_prev(&number)
            .filter(|(_, end)| **end == number)
            .map(|(start, _)| *start);
        self.0.insert(before.unwrap_or(number), end);
    }
}
