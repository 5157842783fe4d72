//! User events: messages to all nodes, delivered once and not stored in the registry.
//!
//! Events travel by gossip instead of the Raft log, because nothing depends on them and each would
//! cost a disk write on every server. A node that was disconnected receives the latest events when
//! it rejoins. Each node keeps the events that match its name and services, in memory. `dispatch`
//! sends and receives, `codec` is the message format, and `ring` holds the last ones.
//! `callboard_common::event_filter` decides which nodes keep an event.

mod codec;
mod dispatch;
mod ring;

pub use dispatch::{Events, FireError, listen};
