//! Vivaldi (Dabek et al. 2004): network coordinates from measured round-trip times. Pure: time and
//! randomness are arguments.
//!
//! Each measurement acts as a spring that moves this node towards the other one or away from it;
//! the less certain this node's coordinate is, the farther. Two refinements come from Ledlie et al.
//! 2007: the median of the last measurements of each link, and a weak pull to the origin, which
//! prevents the whole space from drifting. The adjustment, a mean of the last estimation errors, is
//! Consul's. The constants are those of the papers and of Consul.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use callboard_proto::coordinate::{Coordinate, DIMENSIONS, ERROR_MAX, HEIGHT_MIN};

/// The largest share of the error estimate that one measurement replaces (`c_e`).
const ERROR_STEP: f64 = 0.25;
/// The largest share of the distance error that one measurement corrects (`c_c`).
const MOVE_STEP: f64 = 0.25;
/// The number of measurements in the mean of the adjustment.
const ADJUSTMENT_WINDOW: usize = 20;
/// The number of measurements in the median of a link.
const MEDIAN_WINDOW: usize = 3;
/// The distance from the origin, in seconds, at which the pull to it is one second.
const GRAVITY_RADIUS: f64 = 150.0;
/// Shorter distances count as zero, in seconds.
const EPSILON: f64 = 1e-6;
/// Longer round-trip times are ignored.
const RTT_MAX: Duration = Duration::from_secs(10);
/// The maximum number of links in memory; a new one replaces the one measured longest ago.
const LINKS_MAX: usize = 1024;

/// A point or a direction in the space.
type Direction = [f64; DIMENSIONS];

/// The coordinate of this node, with the measurements it is derived from.
#[derive(Debug, Default)]
pub(super) struct Vivaldi {
    coordinate: Coordinate,
    /// The last estimation errors, in seconds.
    errors: VecDeque<f64>,
    links: BTreeMap<String, Link>,
    measurements: u64,
}

/// The last measurements to another node.
#[derive(Debug, Default)]
struct Link {
    seconds: VecDeque<f64>,
    /// The sequence number of the last measurement.
    last: u64,
}

impl Vivaldi {
    /// The coordinate of this node.
    pub(super) fn coordinate(&self) -> &Coordinate {
        &self.coordinate
    }

    /// Applies a measured round-trip time to another node. `rng` gives the direction when both have
    /// the same coordinate.
    pub(super) fn update(
        &mut self,
        node: &str,
        other: &Coordinate,
        rtt: Duration,
        rng: &mut fastrand::Rng,
    ) {
        if rtt > RTT_MAX {
            return;
        }
        let seconds = self.median(node, rtt.as_secs_f64()).max(EPSILON);
        let moved = after_measurement(&self.coordinate, other, seconds, rng);
        let adjusted = self.with_adjustment(&moved, other, seconds);
        let pulled = after_gravity(&adjusted, rng);
        // Only hostile input leads out of bounds; the coordinate then starts again at the origin.
        self.coordinate = checked(
            pulled.point(),
            pulled.error(),
            pulled.adjustment(),
            pulled.height(),
        )
        .unwrap_or_default();
    }

    /// Drops the measurements of a node that is down.
    pub(super) fn remove_member(&mut self, node: &str) {
        self.links.remove(node);
    }

    fn median(&mut self, node: &str, seconds: f64) -> f64 {
        self.measurements += 1;
        if self.links.len() >= LINKS_MAX && !self.links.contains_key(node) {
            let oldest = self
                .links
                .iter()
                .min_by_key(|(_, link)| link.last)
                .map(|(name, _)| name.clone());
            if let Some(oldest) = oldest {
                self.links.remove(&oldest);
            }
        }
        let link = self.links.entry(node.to_owned()).or_default();
        link.last = self.measurements;
        if link.seconds.len() == MEDIAN_WINDOW {
            link.seconds.pop_front();
        }
        link.seconds.push_back(seconds);
        let mut sorted: Vec<f64> = link.seconds.iter().copied().collect();
        sorted.sort_by(f64::total_cmp);
        sorted[sorted.len() / 2]
    }

    /// Applies the adjustment: half of the mean error, because the other node adds its half.
    fn with_adjustment(
        &mut self,
        own: &Coordinate,
        other: &Coordinate,
        seconds: f64,
    ) -> Coordinate {
        if self.errors.len() == ADJUSTMENT_WINDOW {
            self.errors.pop_front();
        }
        self.errors.push_back(seconds - own.distance_raw(other));
        let adjustment = self.errors.iter().sum::<f64>() / (2.0 * ADJUSTMENT_WINDOW as f64);
        checked(own.point(), own.error(), adjustment, own.height()).unwrap_or(*own)
    }
}

fn checked(point: &Direction, error: f64, adjustment: f64, height: f64) -> Option<Coordinate> {
    Coordinate::new(*point, error, adjustment, height).ok()
}

/// The coordinate after the spring of one measurement has acted.
fn after_measurement(
    own: &Coordinate,
    other: &Coordinate,
    seconds: f64,
    rng: &mut fastrand::Rng,
) -> Coordinate {
    let distance = own.distance(other);
    let relative_error = (distance - seconds).abs() / seconds;
    // The share of this node in the uncertainty of both.
    let share = own.error() / (own.error() + other.error()).max(EPSILON);
    let error = ERROR_STEP * share * relative_error + own.error() * (1.0 - ERROR_STEP * share);
    let pushed = after_force(own, other, MOVE_STEP * share * (seconds - distance), rng);
    checked(
        pushed.point(),
        error.min(ERROR_MAX),
        pushed.adjustment(),
        pushed.height(),
    )
    .unwrap_or(*own)
}

/// The coordinate after the pull to the origin, which grows with the square of the distance.
fn after_gravity(own: &Coordinate, rng: &mut fastrand::Rng) -> Coordinate {
    let origin = Coordinate::default();
    let force = (own.distance(&origin) / GRAVITY_RADIUS).powi(2);
    after_force(own, &origin, -force, rng)
}

/// The coordinate after a move of `seconds` away from another point; the height changes in
/// proportion.
fn after_force(
    own: &Coordinate,
    from: &Coordinate,
    seconds: f64,
    rng: &mut fastrand::Rng,
) -> Coordinate {
    let (direction, distance) = direction(own.point(), from.point(), rng);
    let mut point = *own.point();
    point
        .iter_mut()
        .zip(direction)
        .for_each(|(number, share)| *number += share * seconds);
    let mut height = own.height();
    if distance > EPSILON {
        height = ((height + from.height()) * seconds / distance + height).max(HEIGHT_MIN);
    }
    checked(&point, own.error(), own.adjustment(), height).unwrap_or(*own)
}

/// The direction from one point to another and their distance; a random direction when the points
/// are equal.
fn direction(to: &Direction, from: &Direction, rng: &mut fastrand::Rng) -> (Direction, f64) {
    let mut difference = [0.0; DIMENSIONS];
    difference
        .iter_mut()
        .zip(to.iter().zip(from))
        .for_each(|(difference, (to, from))| *difference = to - from);
    let distance = length(&difference);
    if distance > EPSILON {
        return (difference.map(|number| number / distance), distance);
    }
    let mut random = difference.map(|_| rng.f64() - 0.5);
    let norm = length(&random);
    if norm > EPSILON {
        random = random.map(|number| number / norm);
    } else {
        random[0] = 1.0;
    }
    (random, 0.0)
}

fn length(vector: &Direction) -> f64 {
    vector
        .iter()
        .map(|number| number * number)
        .sum::<f64>()
        .sqrt()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Lets nodes measure each other, and returns the mean relative error of the estimates.
    fn settle(rtts: &[Vec<f64>], rounds: usize, seed: u64, jitter: f64) -> f64 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut nodes: Vec<Vivaldi> = rtts.iter().map(|_| Vivaldi::default()).collect();
        for _ in 0..rounds {
            for here in 0..nodes.len() {
                let other = rng.usize(0..nodes.len());
                if here != other {
                    let rtt = rtts[here][other] * (1.0 + jitter * (rng.f64() - 0.5));
                    let coordinate = *nodes[other].coordinate();
                    nodes[here].update(
                        &other.to_string(),
                        &coordinate,
                        Duration::from_secs_f64(rtt),
                        &mut rng,
                    );
                }
            }
        }
        let mut errors = Vec::new();
        for (here, row) in rtts.iter().enumerate() {
            for (other, rtt) in row.iter().enumerate().filter(|(other, _)| *other != here) {
                errors.push(
                    (nodes[here].coordinate().distance(nodes[other].coordinate()) - rtt).abs()
                        / rtt,
                );
            }
        }
        errors.iter().sum::<f64>() / errors.len() as f64
    }

    fn between(points: &[(f64, f64)]) -> Vec<Vec<f64>> {
        let far = |a: &(f64, f64), b: &(f64, f64)| (a.0 - b.0).hypot(a.1 - b.1) + 0.001;
        points
            .iter()
            .map(|a| points.iter().map(|b| far(a, b)).collect())
            .collect()
    }

    #[test]
    fn nodes_on_a_line_and_on_a_plane_estimate_their_distances() {
        let line: Vec<_> = (0..10).map(|n| (f64::from(n) * 0.010, 0.0)).collect();
        assert!(settle(&between(&line), 1000, 1, 0.0) < 0.05);
        let plane: Vec<_> = (0..25)
            .map(|n| (f64::from(n % 5) * 0.010, f64::from(n / 5) * 0.010))
            .collect();
        assert!(settle(&between(&plane), 1000, 2, 0.0) < 0.05);
        // The measurements vary by 10 % in each direction.
        assert!(settle(&between(&plane), 1000, 3, 0.2) < 0.15);
    }

    #[test]
    fn outliers_do_not_change_the_estimate() {
        let mut rng = fastrand::Rng::with_seed(4);
        let mut vivaldi = Vivaldi::default();
        let other = Coordinate::default();
        for n in 0..200 {
            let rtt = if n % 7 == 0 { 900 } else { 20 };
            vivaldi.update("other", &other, Duration::from_millis(rtt), &mut rng);
        }
        let distance = vivaldi.coordinate().distance(&other);
        assert!((distance - 0.020).abs() < 0.005, "{distance}");
        vivaldi.update("other", &other, Duration::from_secs(3600), &mut rng);
        assert!(
            (vivaldi.coordinate().distance(&other) - distance).abs() < f64::EPSILON,
            "an hour exceeds the limit"
        );
    }

    #[test]
    fn a_new_link_replaces_the_oldest() {
        let mut rng = fastrand::Rng::with_seed(5);
        let mut vivaldi = Vivaldi::default();
        for n in 0..=LINKS_MAX {
            vivaldi.update(
                &n.to_string(),
                &Coordinate::default(),
                Duration::from_millis(1),
                &mut rng,
            );
        }
        assert_eq!(vivaldi.links.len(), LINKS_MAX);
        assert!(!vivaldi.links.contains_key("0"));
        vivaldi.remove_member("1");
        assert_eq!(vivaldi.links.len(), LINKS_MAX - 1);
    }

    proptest! {
        /// A coordinate stays valid for any input from other nodes.
        #[test]
        fn coordinates_stay_within_bounds(
            claims in prop::collection::vec((prop::array::uniform8(-1e6..1e6), 0.0..1e6, -1e6..1e6, -1e6..1e6, 0u64..10_000), 1..50),
            seed: u64,
        ) {
            let mut rng = fastrand::Rng::with_seed(seed);
            let mut vivaldi = Vivaldi::default();
            for (point, error, adjustment, height, millis) in claims {
                let other = Coordinate::new(point, error, adjustment, height).unwrap();
                vivaldi.update("x", &other, Duration::from_millis(millis), &mut rng);
                prop_assert!(vivaldi.coordinate().error() >= 0.0 && vivaldi.coordinate().error() <= ERROR_MAX);
                prop_assert!(vivaldi.coordinate().height() >= HEIGHT_MIN);
            }
        }
    }
}
