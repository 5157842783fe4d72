//! Gives every living thread a small number, so that a counter can belong to one thread.
//!
//! A counter with one owner is advanced by a load and a store; a shared one needs an atomic
//! read-modify-write, which costs more than the rest of a pick. Numbers of ended threads are
//! reused, the lowest first.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

use parking_lot::Mutex;

/// The thread has no number yet.
const UNASSIGNED: usize = usize::MAX;
/// The thread is ending and gets no number.
const ENDING: usize = usize::MAX - 1;

static NUMBERS: Mutex<Numbers> = Mutex::new(Numbers {
    next: 0,
    free: BinaryHeap::new(),
});

thread_local! {
    // Without a destructor, so that the usual path is one load and one comparison.
    static INDEX: Cell<usize> = const { Cell::new(UNASSIGNED) };
    static RELEASE: Release = const { Release };
}

struct Numbers {
    next: usize,
    free: BinaryHeap<Reverse<usize>>,
}

impl Numbers {
    /// Takes the lowest unused number.
    fn take(&mut self) -> usize {
        if let Some(Reverse(index)) = self.free.pop() {
            return index;
        }
        let index = self.next;
        self.next += 1;
        index
    }
}

/// Returns the number of this thread, which no other living thread has. Threads that are ending
/// share `usize::MAX - 1`.
#[inline]
pub(crate) fn thread_index() -> usize {
    let index = INDEX.get();
    if index == UNASSIGNED { assign() } else { index }
}

#[cold]
fn assign() -> usize {
    // The access registers the destructor that gives the number back; it is refused when
    // destructors have run.
    let index = match RELEASE.try_with(|_| ()) {
        Err(_) => ENDING,
        Ok(()) => NUMBERS.lock().take(),
    };
    INDEX.set(index);
    index
}

/// Gives the number of a thread back when the thread ends.
struct Release;

impl Drop for Release {
    fn drop(&mut self) {
        // A destructor that runs later in this thread may still pick; it must not use the number.
        let index = INDEX.replace(ENDING);
        if index < ENDING {
            NUMBERS.lock().free.push(Reverse(index));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Barrier;
    use std::thread;

    use super::*;

    #[test]
    fn living_threads_never_share_a_number() {
        for _ in 0..20 {
            let together = Barrier::new(8);
            let numbers: BTreeSet<usize> = thread::scope(|scope| {
                let threads: Vec<_> = (0..8)
                    .map(|_| {
                        scope.spawn(|| {
                            let first = thread_index();
                            together.wait();
                            assert_eq!(first, thread_index(), "a number stays with its thread");
                            first
                        })
                    })
                    .collect();
                threads.into_iter().map(|t| t.join().unwrap()).collect()
            });
            assert_eq!(numbers.len(), 8);
        }
    }
}
