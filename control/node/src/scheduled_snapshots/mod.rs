//! The snapshots that a server saves by itself: on a `schedule` while it leads, and before a
//! restore. Each kind is a `series` of files.

mod schedule;
mod series;

pub use schedule::{Schedule, ScheduledSnapshots};
