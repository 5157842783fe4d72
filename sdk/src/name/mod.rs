//! The syntax of names, which every way to call shares with the sidecar.

pub(crate) mod host;
mod selector;

pub use host::{Host, HostError, parse_host};
pub(crate) use selector::DOMAIN;
pub use selector::Selector;
