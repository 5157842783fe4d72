//! The metric of guarded releases.

use callboard_proto::api::release::ReleaseState::{
    Aborted, Held, Paused, Prepared, Promoted, Running,
};
use callboard_proto::prometheus::Page;
use callboard_registry::Registry;

/// Adds the number of releases in effect, with a series for each state.
pub fn add_releases(page: &mut Page, registry: &Registry) {
    let help = "Releases that steer calls; on the leader.";
    let mut counts = page.gauge("callboard_releases", help);
    for state in [Prepared, Running, Paused, Held, Promoted, Aborted] {
        let count = registry
            .releases()
            .filter(|release| release.in_effect && release.state == state)
            .count();
        counts.sample(&[("state", &state.to_string())], count);
    }
}
