//! What earlier releases have stored, and how it is read. A move from Consul in keys is in
//! `bridge::stored`, and the rows of ACME as one value are in `table::stored`.

pub(crate) mod checkpoint_parts;
pub(crate) mod entry_marks;
pub(crate) mod row_marks;

/// The oldest release whose nodes work together with this one.
pub const OLDEST_PEER: &str = "0.8.0";
/// The first release with a site. Log entries with its commands are marked with this name.
pub(crate) const FIRST_WITH_SITE: &str = "0.9.0";
