//! Zone-aware routing: the share of calls that stays in the caller's zone, as a continuous function
//! of the weights.
//!
//! With `w` the healthy weight of the local zone, `W` that of all zones, and `d` the share of all
//! callers that are in the local zone, this part of the calls stays:
//!
//! ```text
//! f = min(1, 1.4 · (w / W) / d)        d = Σ w_z² / W² unless it is set
//! ```
//!
//! The rest goes to the other zones by weight. This is the arithmetic of Envoy's zone-aware routing
//! (share of capacity over share of callers) with the overprovisioning factor of its priority
//! levels. Callers are taken to be spread like servers: the sum is the inverse of the effective
//! number of zones (Simpson 1949), which, unlike a count of zones, changes little when a small zone
//! appears or disappears. So f is continuous in every weight, is 1 while the local zone has 1/1.4
//! of the mean zone's weight, and falls to 0 with its weight. Where callers are spread so, the
//! local zone gets at most 1.4 times the mean load.
//!
//! Where servers report their load, [`relief`] also moves calls away from a local zone that is
//! busier per weight than the others. Pure; called by `localities`.

/// The ratio of local load to that of other zones above which calls move away from the local zone.
const BUSY: f64 = 1.25;
/// The ratio below which calls return. Between the two nothing changes, so that traffic does not
/// oscillate.
const CALM: f64 = 1.1;
/// The maximum change of the factor of [`relief`] in one step.
const STEP: f64 = 0.1;
/// The minimum of that factor.
const LEAST: f64 = 0.1;

/// Holds the settings of the calls that go from the local zone to others.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ZoneSpillover {
    /// How much more than the mean load the local zone gets before calls go to other zones.
    pub overprovision: f64,
    /// The share of all callers that are in the local zone, in 0..=1; `None`: callers are spread
    /// like servers.
    pub demand: Option<f64>,
}

impl Default for ZoneSpillover {
    fn default() -> Self {
        Self {
            overprovision: 1.4,
            demand: None,
        }
    }
}

impl ZoneSpillover {
    /// Sets [`overprovision`](field@Self::overprovision).
    #[must_use]
    pub fn overprovision(mut self, overprovision: f64) -> Self {
        self.overprovision = overprovision;
        self
    }

    /// Sets [`demand`](field@Self::demand).
    #[must_use]
    pub fn demand(mut self, demand: Option<f64>) -> Self {
        self.demand = demand;
        self
    }
}

/// Returns f, the part of calls that stays in the local zone of weight `local`, beside zones of the
/// weights `others`.
pub(super) fn stays(rule: &ZoneSpillover, local: f64, others: &[f64]) -> f64 {
    if local <= 0.0 {
        return 0.0;
    }
    let total = local + others.iter().sum::<f64>();
    if total <= local {
        return 1.0;
    }

    let squares = local * local + others.iter().map(|weight| weight * weight).sum::<f64>();
    let demand = rule.demand.unwrap_or(squares / (total * total));
    let capacity = rule.overprovision.max(0.0) * (local / total);
    (capacity / demand.max(f64::MIN_POSITIVE)).min(1.0)
}

/// Returns the next factor on the part that stays, given the current one and the load per weight in
/// the local zone and in the others. Where a load is unknown, calls return.
pub(super) fn relief(factor: f64, loads: Option<(f64, f64)>) -> f64 {
    // Unknown loads count as an idle local zone.
    let (local, others) = loads.unwrap_or((0.0, 1.0));

    if local > others * BUSY {
        // Step in proportion to the surplus, so that the factor converges.
        let surplus = 1.0 - others * BUSY / local;
        (factor - STEP * surplus).max(LEAST)
    } else if local < others * CALM {
        (factor + STEP / 2.0).min(1.0)
    } else {
        factor
    }
}

/// Splits calls among the local zone, if there is one, and zones of the given weights. Returns the
/// shares in that order; they add up to 1 if there is any zone to call.
pub(super) fn split(local_share: Option<f64>, weights: &[f64]) -> Vec<f64> {
    // If the other zones have no weight, all calls stay.
    let total: f64 = weights.iter().sum();
    if total <= 0.0 {
        let local = local_share.map(|_| 1.0);
        return local.into_iter().chain(vec![0.0; weights.len()]).collect();
    }

    let spilled = 1.0 - local_share.unwrap_or(0.0);
    let local = local_share.map(|_| 1.0 - spilled);
    let others = weights.iter().map(|weight| spilled * weight / total);
    local.into_iter().chain(others).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn part(own: f64, others: &[f64]) -> f64 {
        stays(&ZoneSpillover::default(), own, others)
    }

    #[test]
    fn all_calls_stay_until_the_own_zone_is_short() {
        assert_eq!(part(10.0, &[10.0, 10.0]), 1.0);
        assert_eq!(part(10.0, &[]), 1.0, "there is no other zone");
        assert_eq!(
            part(10.0, &[0.0, 0.0]),
            1.0,
            "the other zones are unhealthy"
        );
        assert_eq!(part(0.0, &[10.0]), 0.0);
        // Half of the local zone is gone: 1.4 · (5/25) / ((25 + 100 + 100)/625).
        assert!((part(5.0, &[10.0, 10.0]) - 7.0 / 9.0).abs() < 1e-9);
        let stated = ZoneSpillover {
            demand: Some(0.5),
            ..ZoneSpillover::default()
        };
        assert!((stays(&stated, 5.0, &[10.0, 10.0]) - 0.56).abs() < 1e-9);
    }

    #[test]
    fn a_loss_that_all_zones_share_moves_no_calls() {
        assert_eq!(part(5.0, &[5.0, 5.0]), 1.0);
    }

    #[test]
    fn relief_settles_where_loads_are_near() {
        let mut factor = 1.0;
        for _ in 0..200 {
            // The local zone gets the calls that stay local; it has a third of the capacity that it
            // would need.
            factor = relief(factor, Some((3.0 * factor, 1.0 + (1.0 - factor))));
        }
        let ratio = 3.0 * factor / (2.0 - factor);
        assert!((CALM..=BUSY + 0.05).contains(&ratio), "{ratio}");
        let held = relief(factor, Some((1.2, 1.0)));
        assert_eq!(held, factor, "between the two nothing moves");
        assert!(
            relief(factor, None) > factor,
            "who reports no more gets its calls back"
        );
    }

    proptest! {
        #[test]
        fn calls_are_neither_lost_nor_doubled(own in proptest::option::of(0.0f64..1.0), weights in proptest::collection::vec(0.0f64..100.0, 1..6)) {
            let shares = split(own, &weights);
            prop_assert_eq!(shares.len(), weights.len() + usize::from(own.is_some()));
            let sum: f64 = shares.iter().sum();
            let no_weight = own.is_none() && weights.iter().sum::<f64>() == 0.0;
            prop_assert!(no_weight || (sum - 1.0).abs() < 1e-9, "{}", sum);
        }

        /// No cliff: a step of any zone's weight changes the local share by no more than the step's
        /// share of all, times the steepest slope (4 · 1.4 per zone, from the derivative).
        #[test]
        fn a_small_step_moves_little(
            own in 0.0f64..100.0, others in proptest::collection::vec(0.0f64..100.0, 1..6),
            step in 0.0f64..1.0, at in 0usize..6,
        ) {
            let zones = others.len() as f64 + 1.0;
            let all = own + others.iter().sum::<f64>();
            prop_assume!(all > 10.0);
            let before = part(own, &others);
            let bound = 8.0 * 1.4 * zones * step / all + 1e-9;
            prop_assert!((part(own + step, &others) - before).abs() <= bound);
            let mut more = others;
            let at = at % more.len();
            more[at] += step;
            prop_assert!((part(own, &more) - before).abs() <= bound, "{} {}", part(own, &more), before);
            more[at] -= step;
            more.push(step);
            prop_assert!((part(own, &more) - before).abs() <= bound, "a zone that comes small comes softly");
        }

        #[test]
        fn the_own_zone_gets_at_most_1_4_times_the_mean(own in 0.1f64..100.0, others in proptest::collection::vec(0.1f64..100.0, 1..6)) {
            let all = own + others.iter().sum::<f64>();
            let demand = (own * own + others.iter().map(|w| w * w).sum::<f64>()) / (all * all);
            let load = part(own, &others) * demand / own;
            prop_assert!(load <= 1.4 / all + 1e-9);
        }

        #[test]
        fn relief_moves_in_small_steps(factor in 0.1f64..=1.0, own in 0.0f64..100.0, others in 0.0f64..100.0) {
            let next = relief(factor, Some((own, others)));
            prop_assert!((next - factor).abs() <= STEP + 1e-12 && (LEAST..=1.0).contains(&next));
        }
    }
}
