//! Presences: open requests of processes, at any node, whose end tells the leader that a process
//! has ended.
//!
//! Each heartbeat of a check, and each renewal of a session, names the presence that it depends on
//! from then on, or none. The leader keeps this in memory, and a new leader learns it from the next
//! heartbeats and renewals. [`crate::health::presence_loss`] acts on the end of a presence, and
//! `control/docs/services.md#presence` has the cases.

mod handle;
mod table;

pub(crate) use handle::Presences;
pub(crate) use table::{Dependent, Loss, Table};
