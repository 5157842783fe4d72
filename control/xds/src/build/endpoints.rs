//! Endpoints: the instances of a target and of its failover targets, in priorities by zone.
//!
//! The caller's zone comes first. gRPC clients leave a priority only when all of its instances
//! fail, so a small local zone would get all calls: below 1/1.4 of the mean zone's size, the other
//! zones share its priority and take over a part in proportion. For the same reason, targets that
//! divide the calls share the first priority. Instances at which several callers fail have the last
//! priority of their target.

use std::collections::{BTreeMap, HashSet};

use callboard_proto::config_entry::{Algorithm, LoadBalancer};

use super::input::{Backend, ChainEnd, ClientKind, Input};
use crate::message::{
    Address, ClusterLoadAssignment, Endpoint, LbEndpoint, Locality, LocalityLbEndpoints,
};

/// How much more than its share of the calls a zone can take.
const SPARE: f64 = 1.4;
/// The sum of the weights of localities that share a priority.
const WEIGHTS: f64 = 1_000_000.0;

/// How instances are grouped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Grouping {
    /// A locality for each weight, because round robin of gRPC clients knows the weights of
    /// localities only.
    ByWeight,
    /// One locality. A ring multiplies the weights of localities and instances.
    Together,
}

/// Builds the endpoints of the cluster of one resolver: the instances of its target and of its
/// failover targets, arranged in priorities.
///
/// A client calls a later priority only as the earlier ones fail. A *level* is the localities of
/// one priority.
pub(super) fn assignment(input: &Input<'_>, end: &ChainEnd<'_>) -> ClusterLoadAssignment {
    let algorithm = end.policy.and_then(LoadBalancer::algorithm);
    let is_ring = algorithm.is_some_and(Algorithm::hashes);
    let grouping = match input.client {
        ClientKind::Grpc | ClientKind::GrpcCore if !is_ring => Grouping::ByWeight,
        _ => Grouping::Together,
    };

    // Targets with a share of the calls come before those that only stand by.
    let targets = input.shares.get(&end.resolver.target).into_iter().flatten();
    let (called, standby): (Vec<_>, Vec<_>) = targets.partition(|(_, share)| *share > 0.0);
    let targets = called.iter().chain(&standby);
    let found = distinct(
        targets
            .clone()
            .map(|(id, _)| input.backends.get(id).map_or(&[][..], Vec::as_slice)),
    );

    // `first` is the priority that several called targets share, and `later` has all others.
    let mut first = Vec::new();
    let mut later = Vec::new();
    for ((target, share), backends) in targets.zip(&found) {
        // Localities must have distinct names, so those of a failover target have it as their
        // region.
        let region = if *target == end.resolver.target {
            ""
        } else {
            target.as_str()
        };

        // Instances at which callers fail come after the others of their target.
        let (suspects, others): (Vec<_>, Vec<_>) = backends
            .iter()
            .cloned()
            .partition(|backend| backend.is_suspect);
        let suspects = levels(&suspects, &format!("avoided/{region}"), "", grouping);
        let mut levels = levels(&others, region, input.zone, grouping)
            .into_iter()
            .chain(suspects);

        // In the shared priority, the weights carry the share of each target.
        if called.len() > 1
            && *share > 0.0
            && let Some(level) = levels.next()
        {
            match grouping {
                Grouping::ByWeight => first.extend(scaled(level, *share)),
                Grouping::Together => first.extend(
                    level
                        .into_iter()
                        .map(|all| with_scaled_instances(all, *share)),
                ),
            }
        }
        later.extend(levels);
    }

    // Priorities must be numbered without a gap, so an empty first one is left out.
    let levels = std::iter::once(first)
        .filter(|level| !level.is_empty())
        .chain(later);
    let localities = levels.zip(0..).flat_map(|(level, priority)| {
        level.into_iter().map(move |locality| LocalityLbEndpoints {
            priority,
            ..locality
        })
    });
    ClusterLoadAssignment {
        cluster_name: input.cluster_name(&end.resolver.target),
        endpoints: localities.collect(),
    }
}

/// The instances of targets, without duplicate addresses: gRPC clients refuse an assignment that
/// has an address twice. Subsets overlap, and an address can be registered under two IDs.
fn distinct<'a>(targets: impl Iterator<Item = &'a [Backend]>) -> Vec<Vec<Backend>> {
    let mut seen = HashSet::new();
    let mut is_new = |backend: &&Backend| seen.insert((backend.address, backend.port));
    targets
        .map(|backends| backends.iter().filter(&mut is_new).cloned().collect())
        .collect()
}

/// The localities of one target, by priority. None is empty. No two have the same name, also in
/// different priorities, because gRPC in Java keeps only one of them; failover targets therefore
/// get distinct regions.
fn levels(
    backends: &[Backend],
    region: &str,
    zone: &str,
    grouping: Grouping,
) -> Vec<Vec<LocalityLbEndpoints>> {
    let is_own = |backend: &&Backend| !zone.is_empty() && &*backend.zone == zone;
    let (own, others): (Vec<&Backend>, Vec<&Backend>) = backends.iter().partition(is_own);
    let share = own_share(&own, &others);

    // A zone that is too small for all calls shares its priority with the others.
    if grouping == Grouping::ByWeight && share > 0.0 && share < 1.0 {
        let own = localities(&own, region, zone, grouping);
        let others = localities(&others, region, "", grouping);
        return vec![
            scaled(own, share)
                .chain(scaled(others, 1.0 - share))
                .collect(),
        ];
    }

    let levels = [
        localities(&own, region, zone, grouping),
        localities(&others, region, "", grouping),
    ];
    levels
        .into_iter()
        .filter(|level| !level.is_empty())
        .collect()
}

/// The share of the calls that the caller's zone can take.
fn own_share(own: &[&Backend], others: &[&Backend]) -> f64 {
    let weight = |backends: &[&Backend]| {
        backends
            .iter()
            .map(|backend| f64::from(backend.weight))
            .sum::<f64>()
    };
    let zones = others
        .iter()
        .map(|backend| &*backend.zone)
        .collect::<std::collections::BTreeSet<_>>()
        .len()
        + 1;
    let mean = (weight(own) + weight(others)) / zones as f64;
    if mean > 0.0 {
        (SPARE * weight(own) / mean).min(1.0)
    } else {
        0.0
    }
}

/// The localities with weights that add up to a share.
fn scaled(
    localities: Vec<LocalityLbEndpoints>,
    share: f64,
) -> impl Iterator<Item = LocalityLbEndpoints> {
    let weight =
        |locality: &LocalityLbEndpoints| f64::from(locality.load_balancing_weight.unwrap_or(1));
    let total: f64 = localities.iter().map(weight).sum();
    localities.into_iter().map(move |locality| {
        let scaled = (WEIGHTS * share * weight(&locality) / total)
            .round()
            .max(1.0);
        LocalityLbEndpoints {
            load_balancing_weight: Some(scaled as u32),
            ..locality
        }
    })
}

/// A locality whose instances have weights that add up to a share.
fn with_scaled_instances(mut locality: LocalityLbEndpoints, share: f64) -> LocalityLbEndpoints {
    let total = f64::from(locality.load_balancing_weight.replace(1).unwrap_or(1));
    for weight in locality
        .lb_endpoints
        .iter_mut()
        .filter_map(|instance| instance.load_balancing_weight.as_mut())
    {
        *weight = (WEIGHTS * share * f64::from(*weight) / total)
            .round()
            .max(1.0) as u32;
    }
    locality
}

/// Groups instances into localities, with the sums of their weights. `zone` is the name of a
/// locality that has all instances.
fn localities(
    backends: &[&Backend],
    region: &str,
    zone: &str,
    grouping: Grouping,
) -> Vec<LocalityLbEndpoints> {
    let mut groups: BTreeMap<(&str, u32), Vec<&Backend>> = BTreeMap::new();
    for backend in backends {
        let group = match grouping {
            Grouping::ByWeight => (&*backend.zone, backend.weight),
            Grouping::Together => (zone, 0),
        };
        groups.entry(group).or_default().push(backend);
    }

    groups
        .into_iter()
        .map(|((zone, weight), members)| locality(region, zone, weight, members))
        .collect()
}

/// One locality. `common_weight` is that of each of its instances, or 0 if they are not grouped by
/// weight.
fn locality(
    region: &str,
    zone: &str,
    common_weight: u32,
    members: Vec<&Backend>,
) -> LocalityLbEndpoints {
    let weight = members
        .iter()
        .map(|backend| backend.weight)
        .fold(0, u32::saturating_add);

    // The localities of one zone need different names.
    let sub_zone = if common_weight == 0 {
        String::new()
    } else {
        format!("weight-{common_weight}")
    };
    LocalityLbEndpoints {
        locality: Some(Locality {
            region: region.to_owned(),
            zone: zone.to_owned(),
            sub_zone,
        }),
        lb_endpoints: members.into_iter().map(endpoint).collect(),
        load_balancing_weight: Some(weight.max(1)),
        priority: 0,
    }
}

fn endpoint(backend: &Backend) -> LbEndpoint {
    let endpoint = Endpoint {
        address: Some(Address::of(backend.address, backend.port)),
    };
    LbEndpoint {
        endpoint: Some(endpoint),
        load_balancing_weight: Some(backend.weight),
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    fn backends(zones: &[(&str, u32)]) -> Vec<Backend> {
        let backend = |(place, (zone, weight)): (usize, &(&str, u32))| Backend {
            address: IpAddr::from([127, 0, 0, 1]),
            port: place as u16 + 1,
            weight: *weight,
            zone: (*zone).into(),
            is_suspect: false,
        };
        zones.iter().enumerate().map(backend).collect()
    }

    /// By priority: zone, weight of the locality, number of instances.
    fn shown(
        zones: &[(&str, u32)],
        own: &str,
        grouping: Grouping,
    ) -> Vec<Vec<(String, u32, usize)>> {
        let shown = |locality: LocalityLbEndpoints| {
            let zone = locality.locality.expect("every group has a locality").zone;
            (
                zone,
                locality
                    .load_balancing_weight
                    .expect("every locality has a weight"),
                locality.lb_endpoints.len(),
            )
        };
        let levels = levels(&backends(zones), "", own, grouping);
        levels
            .into_iter()
            .map(|level| level.into_iter().map(shown).collect())
            .collect()
    }

    #[test]
    fn the_own_zone_comes_first() {
        let zones = [("a", 1), ("b", 1), ("a", 1), ("b", 1)];
        let expected = vec![vec![("a".to_owned(), 2, 2)], vec![("b".to_owned(), 2, 2)]];
        assert_eq!(shown(&zones, "a", Grouping::ByWeight), expected);
        assert_eq!(
            shown(&zones, "c", Grouping::Together),
            [[(String::new(), 4, 4)]]
        );
        let expected = [[("a".to_owned(), 2, 2)], [(String::new(), 2, 2)]];
        assert_eq!(shown(&zones, "a", Grouping::Together), expected);
        assert!(shown(&[], "a", Grouping::ByWeight).is_empty());
    }

    #[test]
    fn a_small_own_zone_shares_its_calls() {
        // The mean zone has 5 instances; the caller's zone has 1, and can take the load of 1.4.
        let zones = [("a", 1), ("b", 9)];
        let expected = [[("a".to_owned(), 280_000, 1), ("b".to_owned(), 720_000, 1)]];
        assert_eq!(shown(&zones, "a", Grouping::ByWeight), expected);
    }

    #[test]
    fn an_address_comes_once() {
        let all = backends(&[("a", 1), ("a", 1), ("b", 1)]);
        let twice = [
            all[..1].to_vec(),
            all.clone(),
            [&all[2..], &all[2..]].concat(),
        ];
        assert_eq!(
            distinct(twice.iter().map(Vec::as_slice)),
            [all[..1].to_vec(), all[1..].to_vec(), Vec::new()]
        );
    }

    #[test]
    fn instances_of_one_weight_share_a_locality() {
        let expected = [[(String::new(), 2, 2), (String::new(), 3, 1)]];
        assert_eq!(
            shown(&[("", 1), ("", 3), ("", 1)], "", Grouping::ByWeight),
            expected
        );
    }
}
