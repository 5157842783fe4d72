//! Instances and checks as a node has them in memory, and their stored and sent form.
//!
//! A [`Row`] has the fields of the first release, and its `details`. A message has the fields in
//! their place, and the details of all its rows in its [appendix](crate::appendix).
//!
//! A server that does not know a detail applies the same log without it. So details never decide
//! an outcome or move an index, and they change only together with the other fields.

mod detailed;
mod details;
mod list;

pub use detailed::{CheckRow, Fields, InstanceRow, NewCheckRow, Row};
pub use details::{CheckDetails, InstanceDetails, ReleaseDetails};
pub use list::{DetailList, HasRows};
