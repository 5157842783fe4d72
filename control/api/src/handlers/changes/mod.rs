//! `/v1/changes…`: recent changes, as topics and as a log.
//!
//! Both have a streaming form, for clients that show the present state: `lines` sends it.

mod lines;
pub(crate) mod rows;
pub(crate) mod topics;
