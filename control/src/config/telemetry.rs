//! Settings of metrics in Consul's formats.

use std::time::Duration;

use callboard_proto::duration::GoDuration;

use super::sections::TelemetryKeys;

/// Metrics in Consul's formats.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TelemetrySettings {
    /// `?format=prometheus` is served if this is greater than zero, as it is by default.
    pub prometheus_retention: Duration,
    /// The name of the host, which the names of gauges contain.
    pub host_name: Option<String>,
    /// Whether the names of gauges omit the host name.
    pub disable_hostname: bool,
    /// The prefix of all names.
    pub prefix: String,
    /// A statsd server, which metrics are sent to by UDP.
    pub statsd: Option<String>,
    /// A DogStatsD server, and the tags that each of its metrics has.
    pub dogstatsd: Option<(String, Vec<String>)>,
    /// A statsite server, which metrics are sent to by TCP.
    pub statsite: Option<String>,
}

const RETENTION_DEFAULT: Duration = Duration::from_secs(60);

impl TelemetrySettings {
    pub(super) fn resolve(keys: TelemetryKeys, host_name: Option<String>) -> TelemetrySettings {
        let given = |address: Option<String>| address.filter(|address| !address.is_empty());
        TelemetrySettings {
            prometheus_retention: keys
                .prometheus_retention_time
                .map_or(RETENTION_DEFAULT, GoDuration::to_std),
            host_name,
            disable_hostname: keys.disable_hostname.unwrap_or(false),
            prefix: keys.metrics_prefix.unwrap_or_else(|| "consul".to_owned()),
            statsd: given(keys.statsd_address),
            dogstatsd: given(keys.dogstatsd_addr).map(|address| (address, keys.dogstatsd_tags)),
            statsite: given(keys.statsite_address),
        }
    }
}
