//! The balancing algorithms: an enum whose variants carry their settings, and how the picker of
//! each is built.
//!
//! Nothing here runs when an endpoint is picked. A new policy is a file in `policy/` and a variant
//! here. The compiler then asks for its arms in `kind` and `build`.

mod adaptive_rotation;
mod alias_table;
mod bounded;
mod dx_hash;
mod dx_slots;
mod dx_walk;
mod envoy_ring;
mod ketama;
mod least_request;
mod load_totals;
mod maglev;
mod parallel;
mod peak_ewma;
mod prequal;
mod race;
mod random;
mod rendezvous;
mod ring;
mod ring_by_id;
#[cfg(test)]
mod ring_tests;
mod rotation;
mod round_robin;
mod sort;
mod two_choices;
mod weighted_round_robin;

use std::fmt;
use std::sync::Arc;

pub(super) use adaptive_rotation::chance_to_keep_turn;
pub(super) use prequal::is_probed;
pub(super) use random::Draw;

use super::endpoint_set::EndpointSet;
use super::picker::Picker;

/// The maximum number of endpoints for which hashing without slots uses rendezvous hashing.
const RENDEZVOUS_MAX: u32 = 32;

/// Builds the picker of an application's policy for a set of endpoints, off the request path.
pub type BuildPicker = dyn Fn(&EndpointSet) -> Box<dyn Picker> + Send + Sync;

/// Names a balancing algorithm and its settings.
///
/// When the registry changes, endpoints that left or turned critical are not picked from that
/// moment on. Endpoints that joined, and changed weights, count as soon as the new picker is built,
/// off the request path: within milliseconds, for a ring of ten million points within about a
/// second.
#[derive(Clone)]
#[non_exhaustive]
pub enum Policy {
    /// Each endpoint in turn, from a random start, in an order of this client's own. Weights do not
    /// count, except that an endpoint of weight 0 is drained.
    RoundRobin,
    /// Each endpoint in turn by weight, evenly interleaved; shares are exact to 1/4096.
    SmoothWeighted,
    /// A random endpoint.
    Random,
    /// A random endpoint, by weight.
    WeightedRandom,
    /// The endpoint with the fewest calls of this process in flight, per weight.
    LeastRequest {
        /// The maximum number of endpoints that are all compared; above it, two random ones are.
        scan_max: u32,
    },
    /// Each endpoint in turn by weight, unless it is clearly slower or busier than its peers or has
    /// overdue calls. Where endpoints respond to probes, the load of all their callers counts,
    /// and under load the least busy one is picked (Prequal).
    Prequal {
        /// Probes per pick; load reports that come with responses count as probes.
        probes: u32,
    },
    /// Draws two endpoints by weight and picks the one expected to respond first: latency (peaks
    /// count at once, then decay) times this process's calls in flight. Picks the first if they
    /// are about equal.
    PeakEwma,
    /// The same endpoint for the same key, over the slots that the registry assigns: shares are
    /// even, and an endpoint that joins, leaves or changes its weight moves no keys but its own.
    /// Without slots (Consul, or rows written by hand), or where two endpoints have one slot, it
    /// hashes id and node instead: by rendezvous hashing up to 32 endpoints, beyond that on a ring;
    /// there keys move when the service grows or shrinks past 32.
    DxHash,
    /// The same endpoint for the same key, by the best draw of all endpoints; for small services.
    Rendezvous,
    /// The same endpoint for the same key, by a table of 65,537 entries filled as Envoy's `maglev`
    /// is. To agree with an Envoy, hash keys by [`super::hash::xx64`].
    Maglev,
    /// The same endpoint for the same key, on a ring compatible with Envoy's `ring_hash` with
    /// XXH64. To agree with an Envoy, hash keys by [`super::hash::xx64`].
    EnvoyRing {
        /// The minimum number of points on the ring: `minimum_ring_size`.
        points_min: u32,
        /// The maximum number of points on the ring: `maximum_ring_size`.
        points_max: u32,
    },
    /// A hash policy in which no endpoint has more calls in flight than its share times a factor;
    /// further calls go to other endpoints, in the same order for the same key. Counts all
    /// clients together where servers have [`crate::server::load::ReportLoadLayer`], which reports
    /// their load and refuses what exceeds the bound. Built by [`Policy::bounded`].
    Bounded {
        /// The hash policy that assigns a key while its endpoint is below the bound.
        hash: Box<Policy>,
        /// The maximum number of calls in flight, in percent of the fair share.
        factor: u32,
    },
    /// The same endpoint for the same key, on nginx's ketama ring. To agree with an nginx, hash
    /// keys by [`super::hash::crc32`].
    RingHash {
        /// Points per unit of weight; nginx has 160.
        points: u32,
    },
    /// A policy of the application.
    Custom {
        /// The policy's name in errors.
        name: &'static str,
        /// Called whenever the service changes.
        build: Arc<BuildPicker>,
    },
}

/// What a policy chooses by. The balancer measures and passes on only that.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChoosesBy {
    /// Turns or chance.
    Position,
    /// The calls in flight.
    Load,
    /// The calls in flight, and their duration.
    Latency,
    /// The hash of a call.
    Key,
    /// All of these, and it may have a bound.
    Anything,
}

impl Policy {
    /// Least request with the scan limit at which two random choices become cheaper.
    pub const LEAST_REQUEST: Self = Self::LeastRequest { scan_max: 12 };
    /// Prequal with the probe rate from its paper.
    pub const PREQUAL: Self = Self::Prequal { probes: 3 };
    /// nginx-compatible ring hash.
    pub const RING_HASH: Self = Self::RingHash { points: 160 };
    /// Envoy-compatible ring hash.
    pub const ENVOY_RING: Self = Self::EnvoyRing {
        points_min: 1024,
        points_max: 8 << 20,
    };
    /// The hash policy for callers that need not agree with another program.
    pub const DX_HASH: Self = Self::DxHash;

    /// Bounds a hash policy: no endpoint has more calls in flight than `factor` percent of its fair
    /// share, 125 for instance. Less than 100 counts as 100. Over a policy that does not hash,
    /// the bound tries some of its choices.
    #[must_use]
    pub fn bounded(self, factor: u32) -> Self {
        Self::Bounded {
            hash: Box::new(self),
            factor,
        }
    }

    /// Creates a policy from a custom picker.
    pub fn custom<P: Picker + 'static>(
        name: &'static str,
        build: impl Fn(&EndpointSet) -> P + Send + Sync + 'static,
    ) -> Self {
        Self::Custom {
            name,
            build: Arc::new(move |set| Box::new(build(set))),
        }
    }

    /// Returns its name, and what it chooses by.
    #[inline]
    fn kind(&self) -> (&'static str, ChoosesBy) {
        match self {
            Self::RoundRobin => ("round_robin", ChoosesBy::Position),
            Self::SmoothWeighted => ("smooth_weighted", ChoosesBy::Position),
            Self::Random => ("random", ChoosesBy::Position),
            Self::WeightedRandom => ("weighted_random", ChoosesBy::Position),
            Self::LeastRequest { .. } => ("least_request", ChoosesBy::Load),
            Self::PeakEwma => ("peak_ewma", ChoosesBy::Latency),
            Self::Prequal { .. } => ("prequal", ChoosesBy::Latency),
            Self::DxHash => ("dx_hash", ChoosesBy::Key),
            Self::Rendezvous => ("rendezvous", ChoosesBy::Key),
            Self::Maglev => ("maglev", ChoosesBy::Key),
            Self::EnvoyRing { .. } => ("envoy_ring", ChoosesBy::Key),
            Self::RingHash { .. } => ("ring_hash", ChoosesBy::Key),
            Self::Bounded { .. } => ("bounded", ChoosesBy::Anything),
            Self::Custom { name, .. } => (name, ChoosesBy::Anything),
        }
    }

    #[inline]
    fn chooses_by(&self) -> ChoosesBy {
        let (_name, chooses_by) = self.kind();
        chooses_by
    }

    /// Names the algorithm, as errors and metrics do.
    #[must_use]
    pub fn name(&self) -> &'static str {
        let (name, _chooses_by) = self.kind();
        name
    }

    /// Reports whether it may choose by the duration of calls.
    #[inline]
    #[must_use]
    pub fn is_timed(&self) -> bool {
        matches!(self.chooses_by(), ChoosesBy::Latency | ChoosesBy::Anything)
    }

    /// Reports whether its pickers may have a bound.
    pub(super) fn may_bound(&self) -> bool {
        self.chooses_by() == ChoosesBy::Anything
    }

    /// Reports whether picks may depend on the hash of a call.
    pub(crate) fn may_hash(&self) -> bool {
        matches!(self.chooses_by(), ChoosesBy::Key | ChoosesBy::Anything)
    }

    /// Returns how often an idle endpoint is considered, relative to its share: at every call if
    /// all are compared, twice as often with two choices, and once per result with a probe
    /// pool.
    pub(super) fn offers_per_pick(&self, set: &EndpointSet) -> f64 {
        let len = set.len();
        match self {
            Self::LeastRequest { scan_max } if len <= *scan_max => f64::from(len.max(1)),
            Self::Prequal { .. } if prequal::is_probed(set) => {
                f64::from(len.clamp(1, prequal::PROBE_RESULTS))
            }
            _ => match self.chooses_by() {
                ChoosesBy::Load | ChoosesBy::Latency => 2.0,
                ChoosesBy::Position | ChoosesBy::Key | ChoosesBy::Anything => 1.0,
            },
        }
    }

    /// Builds the picker that applies this policy to `set`; `None` when the set is empty.
    ///
    /// `seed` gives each client its own round-robin order. Hash policies ignore it, because all
    /// clients must map a key to the same endpoint.
    #[must_use]
    pub fn build(&self, set: &EndpointSet, seed: u64) -> Option<Box<dyn Picker>> {
        if set.is_empty() {
            return None;
        }

        Some(match self {
            Self::RoundRobin => Box::new(round_robin::round_robin(set, seed)?),
            Self::SmoothWeighted => {
                Box::new(weighted_round_robin::weighted_round_robin(set, seed)?)
            }
            Self::Random => Box::new(Draw::Uniform),
            Self::WeightedRandom => Box::new(Draw::weighted(set)),

            // Policies that look at the load.
            Self::LeastRequest { scan_max } => {
                Box::new(least_request::LeastRequest::new(set, *scan_max))
            }
            Self::PeakEwma => Box::new(peak_ewma::PeakEwma::new(set)),
            Self::Prequal { .. } => Box::new(prequal::Prequal::new(set, seed)?),

            // Policies that hash the key.
            Self::DxHash => dx_hash_or_fallback(set)?,
            Self::Rendezvous => Box::new(rendezvous::Rendezvous::new(set)),
            Self::Maglev => Box::new(maglev::Maglev::new(set)),
            Self::RingHash { points } => Box::new(ketama::ketama(set, *points)?),
            Self::EnvoyRing {
                points_min,
                points_max,
            } => Box::new(envoy_ring::envoy_ring(set, *points_min, *points_max)?),
            Self::Bounded { hash, factor } => {
                let unbounded = hash.build(set, seed)?;
                Box::new(bounded::Bounded::new(set, unbounded, *factor))
            }

            Self::Custom { build, .. } => build(set),
        })
    }
}

/// Builds the picker of [`Policy::DxHash`]. Unless each endpoint has a slot of its own, it hashes
/// the identities of the endpoints instead.
fn dx_hash_or_fallback(set: &EndpointSet) -> Option<Box<dyn Picker>> {
    if let Some(by_slot) = dx_hash::DxHash::new(set) {
        return Some(Box::new(by_slot));
    }
    if set.len() <= RENDEZVOUS_MAX {
        return Some(Box::new(rendezvous::Rendezvous::new(set)));
    }
    ring_by_id::picker(set)
}

impl Default for Policy {
    /// Prequal, which keeps to the weights while endpoints are about equally fast.
    fn default() -> Self {
        Self::PREQUAL
    }
}

impl fmt::Debug for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeastRequest { scan_max } => write!(f, "least_request(scan_max {scan_max})"),
            Self::Prequal { probes } => write!(f, "prequal(probes {probes})"),
            Self::RingHash { points } => write!(f, "ring_hash(points {points})"),
            Self::EnvoyRing {
                points_min,
                points_max,
            } => write!(f, "envoy_ring(points {points_min} to {points_max})"),
            Self::Bounded { hash, factor } => write!(f, "bounded({hash:?}, {factor} %)"),
            other => f.write_str(other.name()),
        }
    }
}

/// The policies on which the tests of the balancer run.
#[cfg(test)]
pub(super) fn policies() -> Vec<Policy> {
    vec![
        Policy::RoundRobin,
        Policy::SmoothWeighted,
        Policy::Random,
        Policy::WeightedRandom,
        Policy::LEAST_REQUEST,
        Policy::LeastRequest { scan_max: 0 },
        Policy::PeakEwma,
        Policy::PREQUAL,
        Policy::DX_HASH,
        Policy::Rendezvous,
        Policy::Maglev,
        Policy::ENVOY_RING,
        Policy::DX_HASH.bounded(125),
        Policy::RingHash { points: 40 },
    ]
}
