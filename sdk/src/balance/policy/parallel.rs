//! Work on millions of points, shared among all cores.

use std::{mem, thread};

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
    let share = parts.len() / threads;
    thread::scope(|scope| {
        for _ in 1..threads {
            let parts = parts.split_off(parts.len() - share);
            scope.spawn(|| parts.into_iter().for_each(&work));
        }
        parts.into_iter().for_each(&work);
    });
}

/// Returns the points of all owners, in order; each is given with its number of points, which
/// `write` fills in.
pub(super) fn points<T, O>(owners: Vec<(O, usize)>, write: impl Fn(O, &mut [T]) + Sync) -> Vec<T>
where
    T: Clone + Default + Send,
    O: Send,
{
    let total = owners.iter().map(|(_, len)| len).sum();
    let mut points = vec![T::default(); total];
    let mut rest = &mut *points;
    let parts = owners.into_iter().map(|(owner, len)| {
        let (own, others) = mem::take(&mut rest).split_at_mut(len);
        rest = others;
        (owner, own)
    });
    for_each(parts.collect(), total, |(owner, own)| write(owner, own));
    points
}
