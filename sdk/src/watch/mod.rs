//! Live copies of what the registry knows: services, keys, config entries and events.
//!
//! One task per service and client runs `service_loop`, regardless of the number of handles: it
//! follows the change stream of a control node, or sends blocking queries to other servers, and
//! publishes snapshots to the balancers. `blocking_query` decides what a response means,
//! `mass_removal` whether a response that removes nearly all endpoints is applied, and `fallback`
//! supplies endpoints until the registry responds. `query_loop` follows everything else, and
//! [`WatchedValue`] keeps it live. `value_loop` is the task for the keys of an application.

#[doc = page!("docs/settings.md")]
pub mod guide {}

mod blocking_query;
mod cache_bound;
mod change_stream;
pub(crate) mod declarations;
mod decoded_value;
mod entry_list;
mod events;
mod fallback;
pub(crate) mod fixed_catalog;
mod handle;
pub(crate) mod last_good_file;
mod line_reader;
mod lineage;
mod mass_removal;
pub(crate) mod mesh_endpoints;
pub(crate) mod named_port;
mod ownership;
mod prepared_query;
mod query_loop;
mod removal_check;
pub(crate) mod rows;
mod service_loop;
mod service_state;
mod silence;
mod tick;
mod value_loop;
mod watched_value;

pub use callboard_proto::ports::at_port;
pub(crate) use change_stream::json_array;
pub(crate) use decoded_value::{Decoder, KnownValues, RawValue};
pub use decoded_value::{Value, Values};
pub use events::EventWatch;
#[cfg(feature = "dns")]
pub(crate) use fallback::DnsSource;
pub(crate) use fallback::FallbackSource;
pub use fixed_catalog::Catalog;
pub use handle::Watch;
pub(crate) use handle::{Probing, WatchHandle};
pub use mass_removal::MassRemovalSettings;
pub(crate) use mesh_endpoints::Listing;
pub use ownership::Ownership;
pub(crate) use query_loop::{QueryLoop, Update, from_json, leader_only, query_settings};
pub(crate) use service_loop::ServiceLoop;
pub(crate) use service_state::ServiceState;
pub use service_state::{Origin, WatchView, WithheldUpdate};
pub(crate) use tick::tick;
pub(crate) use value_loop::ValueSource;
pub use watched_value::WatchedValue;

pub(crate) use self::blocking_query::{BlockingQuery, BlockingQuerySettings};
pub use crate::snapshot::{Change, Member, Members, Snapshot};
