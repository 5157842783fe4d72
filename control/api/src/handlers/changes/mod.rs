//! `/v1/changes…`: what changed lately, as topics and as a log.
//!
//! Both have a form that does not end, for clients that show the present state: `lines` sends it.

mod lines;
pub(crate) mod rows;
pub(crate) mod topics;
