//! What a server does for a federation of datacenters, over the links of `callboard_cluster`.
//!
//! Two kinds of data cross a link. [`replication`] writes the primary's global entries, such as
//! tokens and config entries, into the registry of each secondary. [`copies`] keeps the services of
//! other datacenters outside the registry. [`report`] describes both for operators.

pub mod copies;
pub mod replication;
pub mod report;
