//! Serves queries: at once, after a wait, or as a stream of changes.

pub(crate) mod blocking;
pub(crate) mod central_config;
pub(crate) mod change_stream;
pub(crate) mod encoded;
pub(crate) mod headers;
pub(crate) mod row_filter;
pub(crate) mod wait;
