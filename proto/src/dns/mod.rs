//! The rules of the DNS interface: the meaning of a name, and the records that answer it.
//!
//! A question is answered in three steps. [`Zone::lookup`] parses the name; the caller selects the
//! healthy rows and passes them as a [`LookupResult`]; [`answer`] converts them to a [`Reply`].
//! Before it is sent, [`Reply::trim`] removes answers from the end until the encoded message fits.
//! Random numbers, time and settings are arguments.
//!
//! There is no I/O here; the control node's `dns` directory does that. Names are text with labels
//! separated by dots; those of records are fully qualified and end with a dot.

mod answer;
mod message;
mod name;
mod question;
mod settings;
mod shuffle;
mod txt;

#[cfg(test)]
mod tests;

pub use answer::{InstanceRow, LookupResult, NodeRow, Order, Query, answer};
pub use message::{Record, RecordData, RecordType, Reply, ResponseCode, Transport, View};
pub use question::{Lookup, ParsedName, Zone};
pub use settings::{ServiceTtl, Settings, Soa};
