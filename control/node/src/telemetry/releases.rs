//! The metric of guarded releases.

use callboard_proto::api::release::ReleaseState::{
    Aborted, Held, Paused, Prepared, Promoted, Running,
};
use callboard_registry::Registry;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry as Series;

/// Adds the number of releases in effect, with a series for each state.
pub fn add_releases(series: &mut Series, registry: &Registry) {
    let counts = Family::<[(&str, String); 1], Gauge>::default();
    for state in [Prepared, Running, Paused, Held, Promoted, Aborted] {
        let count = registry
            .releases()
            .filter(|release| release.in_effect && release.state == state)
            .count();
        counts
            .get_or_create(&[("state", state.to_string())])
            .set(count as i64);
    }
    series.register(
        "releases",
        "Releases that steer calls; on the leader",
        counts,
    );
}
