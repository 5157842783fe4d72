//! What the sidecar records about calls: metrics, the access log and traces.

pub(crate) mod access_log;
mod collector;
pub(crate) mod metrics;
pub(crate) mod record;
pub(crate) mod scrape;
pub(crate) mod spans;
pub(crate) mod trace;
