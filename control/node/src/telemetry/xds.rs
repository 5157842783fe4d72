//! The metrics of the xDS streams.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use callboard_proto::prometheus::Page;

use super::rejections::Rejections;
use crate::gauge::Gauge;

/// The streams of gRPC clients and of Envoy.
#[derive(Default)]
pub struct XdsMetrics {
    pub streams: Gauge,
    /// Responses sent.
    responses: AtomicU64,
    /// Responses that a client refused.
    refused: AtomicU64,
    /// The resources that connected clients currently reject.
    pub rejections: Rejections,
    /// Config rules that connected xDS clients ignore.
    pub ignored_rules: Gauge,
}

impl XdsMetrics {
    /// Counts a response that was sent.
    pub fn count_response(&self) {
        self.responses.fetch_add(1, Relaxed);
    }

    /// Counts a response that a client has refused.
    pub fn count_refusal(&self) {
        self.refused.fetch_add(1, Relaxed);
    }

    pub(super) fn write(&self, page: &mut Page) {
        let help = "Open xDS streams.";
        page.gauge("callboard_xds_streams", help)
            .single(self.streams.get());

        let help = "xDS responses sent.";
        page.counter("callboard_xds_responses_total", help)
            .single(self.responses.load(Relaxed));

        let help = "xDS responses that a client refused.";
        page.counter("callboard_xds_refused_total", help)
            .single(self.refused.load(Relaxed));

        let help = "xDS resources that connected clients currently reject.";
        page.gauge("callboard_xds_rejections", help)
            .single(self.rejections.count.get());

        let help = "Rules of config entries that connected xDS clients ignore.";
        page.gauge("callboard_xds_ignored_rules", help)
            .single(self.ignored_rules.get());
    }
}
