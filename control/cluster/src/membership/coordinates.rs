//! Writes this node's network coordinate to the registry when it has changed enough to matter.
//!
//! Each node writes its own coordinate, which costs the servers a log entry and a sync. The total
//! rate is bounded for any cluster size.

use std::time::Duration;

use callboard_proto::NodeName;
use callboard_proto::coordinate::Coordinate;
use callboard_proto::text::Text;
use callboard_registry::{Command, NodeCoordinate};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::handle::Cluster;

/// The interval until the first coordinate is written.
const INITIAL_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest interval afterwards.
const INTERVAL_MIN: Duration = Duration::from_secs(15);
/// How many coordinates all nodes together write per second, as long as each has its turn within
/// `INTERVAL_LONG`.
const RATE: u32 = 2;
const INTERVAL_LONG: Duration = Duration::from_secs(120);
/// The maximum of that rate in larger clusters.
const RATE_MAX: u32 = 64;
/// The least distance from the written coordinate that is worth a write: in seconds, and as a share
/// of the distance from the origin.
const DISTANCE_MIN: f64 = 0.0002;
const DISTANCE_RATIO_MIN: f64 = 0.05;
/// The least change of the error estimate that is worth a write.
const ERROR_CHANGE_MIN: f64 = 0.1;

/// Writes the network coordinate of this node to the registry when it has moved, until stopped.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    let Ok(node) = NodeName::parse(&cluster.local_member().name) else {
        return;
    };
    let begun = Instant::now();
    let mut interval = INITIAL_INTERVAL;
    let mut was_known = false;

    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            // A tenth of jitter keeps the nodes from writing in step.
            () = tokio::time::sleep(interval.mul_f64(0.9 + 0.2 * fastrand::f64())) => {}
        }

        let current = cluster.gossip.coordinate();
        let registry = cluster.registry();
        let known = registry.coordinate_of(&node).map(|row| row.coordinate);
        let is_known = known.is_some();
        // The first write waits for a measurement. A node that is alone never has one, so after a
        // while its initial coordinate counts.
        let measured = current != Coordinate::default()
            || (begun.elapsed() >= INTERVAL_MIN && cluster.members().len() == 1);

        // A coordinate belongs to a row of the catalog, so it waits for the node's registration.
        let differs = known.map_or(measured, |known| differs(&known, &current));
        if differs && registry.node(&node).is_some() {
            let row = NodeCoordinate {
                node: node.clone(),
                segment: Text::default(),
                coordinate: current,
            };
            if let Err(error) = cluster.propose(Command::SetCoordinates(vec![row])).await {
                debug!(
                    error = &error as &dyn std::error::Error,
                    "writing the node coordinate failed; retrying"
                );
            }
        }

        let usual = interval_for(cluster.members().len());
        interval = match (was_known, is_known) {
            (_, false) => INITIAL_INTERVAL,
            // Nodes that started together spread their writes over the interval.
            (false, true) => INTERVAL_MIN + (usual - INTERVAL_MIN).mul_f64(fastrand::f64()),
            (true, true) => usual,
        };
        was_known = is_known;
    }
}

/// The interval of each node in a cluster of this size.
fn interval_for(members: usize) -> Duration {
    let members = u32::try_from(members).unwrap_or(u32::MAX);
    let at = |rate: u32| Duration::from_secs(1) * members / rate;
    at(RATE)
        .clamp(INTERVAL_MIN, INTERVAL_LONG)
        .max(at(RATE_MAX))
}

/// Whether the coordinate or its error estimate changed enough to be written.
fn differs(known: &Coordinate, current: &Coordinate) -> bool {
    let squares = known
        .point()
        .iter()
        .zip(current.point())
        .map(|(a, b)| (a - b).powi(2));
    let moved = squares.sum::<f64>().sqrt() + (known.height() - current.height()).abs();
    let adjusted = (known.adjustment() - current.adjustment()).abs();
    let far = known.distance_raw(&Coordinate::default());
    moved.max(adjusted) > DISTANCE_MIN.max(far * DISTANCE_RATIO_MIN)
        || (known.error() - current.error()).abs() > ERROR_CHANGE_MIN
}

#[cfg(test)]
mod tests {
    use callboard_proto::coordinate::DIMENSIONS;

    use super::*;

    fn at(x: f64, error: f64) -> Coordinate {
        let mut point = [0.0; DIMENSIONS];
        point[3] = x;
        Coordinate::new(point, error, 0.0, 0.001).unwrap()
    }

    #[test]
    fn small_changes_are_not_written() {
        assert!(!differs(&at(0.010, 0.2), &at(0.0101, 0.25)));
        assert!(differs(&at(0.010, 0.2), &at(0.012, 0.2)));
        assert!(differs(&at(0.010, 0.2), &at(0.010, 0.4)));
    }

    #[test]
    fn the_write_rate_is_bounded_for_any_cluster_size() {
        assert_eq!(interval_for(3), INTERVAL_MIN);
        assert_eq!(interval_for(200), Duration::from_secs(100));
        assert_eq!(interval_for(5000), INTERVAL_LONG);
        assert_eq!(interval_for(64_000), Duration::from_secs(1000));
    }
}
