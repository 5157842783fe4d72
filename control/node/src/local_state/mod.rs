//! The state that is registered with this agent, kept in its data directory: services and checks of
//! `/v1/agent/*` and of configuration files.
//!
//! The registry is a copy of it that can be lost: by a leave, a restored snapshot, or a mistaken
//! deregistration. So the agent compares the two, and writes again what is missing (Consul's
//! anti-entropy).
//!
//! An *entry* is a service with its checks, or a check of its own. A *row* is the registry's copy
//! of a service or a check.
//!
//! | Task | Files |
//! | --- | --- |
//! | Take a client's write, also without a leader | `handle`, `heartbeat` |
//! | Record its effect on the entries | `local_write`, `effect`, `entries` |
//! | Store the entries | `files`, a `journal` of `record`s, `full_disk` |
//! | Bring the registry in line | `sync`, and `full_sync` for when unknown rows are removed |
//! | Recover after a kill or an upgrade | `attempt`, `stored` |

mod attempt;
mod effect;
mod entries;
mod entry;
mod files;
mod full_disk;
mod full_sync;
mod handle;
mod heartbeat;
mod journal;
mod local_write;
mod record;
mod row_addresses;
mod stored;
mod sync;
#[cfg(test)]
mod tests;

pub use entry::Writer;
pub use handle::{Answer, Folder, LocalState, WriteError, Written, is_final};
pub use heartbeat::LocalHeartbeatError;
pub use sync::run;
