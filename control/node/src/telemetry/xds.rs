//! The metrics of the xDS streams.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry as Series;

use super::rejections::Rejections;

/// The streams of gRPC clients and of Envoy.
#[derive(Default)]
pub struct XdsMetrics {
    pub streams: Gauge,
    /// Responses sent.
    pub responses: Counter,
    /// Responses that a client refused.
    pub refused: Counter,
    /// The resources that connected clients currently reject.
    pub rejections: Rejections,
    /// Config rules that connected xDS clients ignore.
    pub ignored_rules: Gauge,
}

impl XdsMetrics {
    pub(super) fn register(&self, series: &mut Series) {
        series.register("xds_streams", "Open xDS streams", self.streams.clone());
        series.register(
            "xds_responses",
            "xDS responses sent",
            self.responses.clone(),
        );
        series.register(
            "xds_refused",
            "xDS responses that a client refused",
            self.refused.clone(),
        );
        series.register(
            "xds_rejections",
            "xDS resources that connected clients currently reject",
            self.rejections.count.clone(),
        );
        series.register(
            "xds_ignored_rules",
            "Rules of config entries that connected xDS clients ignore",
            self.ignored_rules.clone(),
        );
    }
}
