//! `/v1/changes…`: what changed lately, as topics and as a log.
//!
//! Both have a form that does not end, for clients that show the present state: `lines` sends it.

mod lines;
pub(in crate::http) mod rows;
pub(in crate::http) mod topics;
