//! What the sidecar records about calls: metrics, the access log, spans and ejections.

pub(crate) mod access_log;
mod collector;
pub(crate) mod ejection_log;
pub(crate) mod metrics;
pub(crate) mod record;
pub(crate) mod report;
pub(crate) mod scrape;
pub(crate) mod spans;
