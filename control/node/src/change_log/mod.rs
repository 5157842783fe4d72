//! Recent changes: a log of the last changes, and the topics that changed, for clients that show
//! the present state.
//!
//! One task compares successive states of the registry, at most ten times a second, so that writes
//! do not wait for it. `compare` finds the differences, `journal` holds the last rows, `recent` the
//! topics, and `follow` is the task. All of it is in the memory of this node, and bounded.

mod compare;
mod follow;
mod journal;
mod recent;
mod row;
mod subject;

pub use follow::{ChangeLog, follow};
pub use recent::{News, Position};
pub use row::{Change, ChangeRow, RowFilter, RowKind};
pub use subject::{Subject, Subjects};
