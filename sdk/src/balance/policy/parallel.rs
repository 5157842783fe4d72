//! Work on millions of points, shared among all cores.

use std::thread;

/// The number of points from which further threads save more time than it takes to start them.
const POINTS_MIN: usize = 1 << 20;

/// Runs `work` on each part: on all cores if the parts hold many points together, else on this
/// thread.
pub(super) fn for_each<T: Send>(mut parts: Vec<T>, points: usize, work: impl Fn(T) + Sync) {
    let threads = if points < POINTS_MIN {
        1
    } else {
        thread::available_parallelism().map_or(1, usize::from)
    };

    let parts_per_thread = parts.len() / threads;
    let work = &work;
    thread::scope(|scope| {
        for _ in 1..threads {
            let batch = parts.split_off(parts.len() - parts_per_thread);
            scope.spawn(move || {
                for part in batch {
                    work(part);
                }
            });
        }

        // This thread takes the rest, including the remainder of the division.
        for part in parts {
            work(part);
        }
    });
}

/// Returns the points of all owners, in order. Each owner is given with its number of points, and
/// `write` fills in the points of one owner.
pub(super) fn points<T, O>(owners: Vec<(O, usize)>, write: impl Fn(O, &mut [T]) + Sync) -> Vec<T>
where
    T: Clone + Default + Send,
    O: Send,
{
    let total = owners.iter().map(|(_, len)| len).sum();
    let mut points = vec![T::default(); total];

    // Each owner gets a slice of its own, so that threads can write without a lock.
    let mut parts = Vec::with_capacity(owners.len());
    let mut rest = &mut *points;
    for (owner, len) in owners {
        let (slice, after) = rest.split_at_mut(len);
        parts.push((owner, slice));
        rest = after;
    }

    for_each(parts, total, |(owner, slice)| write(owner, slice));
    points
}
