//! Finds the routes, splits and subsets that lead to no instance after a change of rules. Pure.

use std::collections::{BTreeMap, BTreeSet};

use callboard::balance::{Endpoint, Health};
use callboard::internal::route::{Entries, Subset};
use callboard_diagnosis::explain::percent;
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::config_entry::walk::{RoutingEntries as _, Target, Walk, WalkError};

/// The instances of services, by their names in lower case.
type Instances = BTreeMap<String, Vec<Endpoint>>;

/// The rules before and after a change.
pub(super) struct Routing {
    /// The ways of calls that the change adds or alters.
    ways: Vec<Way>,
    /// The subsets that it adds or alters.
    subsets: Vec<Place>,
}

/// A part of the calls to a service, and where it ends.
struct Way {
    /// The called service, in lower case.
    service: String,
    /// Such as `10 % of the calls`.
    part: String,
    /// The target, and then its failovers.
    places: Vec<Place>,
}

/// Instances of a service in this datacenter, or any in another one.
#[derive(Clone, PartialEq)]
struct Place {
    /// In lower case.
    service: String,
    /// The name and the definition of a subset.
    subset: Option<(String, callboard_proto::config_entry::Subset)>,
    is_remote: bool,
}

impl Routing {
    pub(super) fn new(before: Vec<ConfigEntry>, after: Vec<ConfigEntry>, datacenter: &str) -> Self {
        let all = before.iter().chain(&after);
        let services: BTreeSet<String> = all.map(|it| it.name().to_ascii_lowercase()).collect();
        let [before, after] = [before, after].map(Entries::from_iter);

        let mut routing = Routing {
            ways: Vec::new(),
            subsets: Vec::new(),
        };
        for service in &services {
            // A plan whose rules cannot be followed is refused, unless the token hides some.
            let [old, new] = [&before, &after].map(|it| ways(it, service, datacenter));
            let old = old.unwrap_or_default();
            let is_new = |way: &Way| old.iter().all(|known| known.places != way.places);
            routing
                .ways
                .extend(new.into_iter().flatten().filter(is_new));

            let old = subsets(&before, service);
            let new = subsets(&after, service).into_iter();
            routing.subsets.extend(new.filter(|it| !old.contains(it)));
        }
        routing
    }

    /// The services whose instances [`Self::warnings`] needs.
    pub(super) fn services(&self) -> BTreeSet<String> {
        let of_ways = self.ways.iter().flat_map(|way| &way.places);
        let local = of_ways.chain(&self.subsets).filter(|it| !it.is_remote);
        local.map(|place| place.service.clone()).collect()
    }

    pub(super) fn warnings(&self, instances: &Instances) -> Vec<String> {
        // Rules are often written before the first instance of their service starts.
        let is_registered = |service: &str| instances.get(service).is_some_and(|it| !it.is_empty());

        let mut warnings = Vec::new();
        let mut named = BTreeSet::new();
        for Way {
            service,
            part,
            places,
        } in &self.ways
        {
            let target = &places[0];
            let is_awaited = target.service == *service && !is_registered(service);
            if !is_awaited && !places.iter().any(|place| place.serves(instances)) {
                warnings.push(format!(
                    "this sends {part} for {service} to {}, which has no usable instance",
                    target.label()
                ));
                named.insert(target.label());
            }
        }

        for subset in &self.subsets {
            let is_named = named.contains(&subset.label());
            if !is_named && is_registered(&subset.service) && !subset.serves(instances) {
                warnings.push(format!("{} has no usable instance", subset.label()));
            }
        }
        warnings
    }
}

fn ways(entries: &Entries, service: &str, datacenter: &str) -> Result<Vec<Way>, WalkError> {
    let walk = Walk::new(entries, datacenter);
    let routes = walk.routes(service);

    let mut ways = Vec::new();
    for (position, (route, destination)) in routes.iter().enumerate() {
        let calls = match route {
            Some(_) => format!("the calls of route {}", position + 1),
            None if routes.len() > 1 => "the calls that match no route".to_owned(),
            None => "the calls".to_owned(),
        };

        for share in walk.shares(*destination)?.iter().filter(|it| it.weight > 0) {
            let target = walk.target(share.destination)?;
            let failovers = walk.failover(&target)?.targets;
            let targets = [&target].into_iter().chain(&failovers);
            let part = if share.percent() < 100.0 {
                format!("{} of {calls}", percent(share.percent() / 100.0))
            } else {
                calls.clone()
            };
            ways.push(Way {
                service: service.to_owned(),
                part,
                places: targets
                    .map(|it| Place::of(it, entries, datacenter))
                    .collect(),
            });
        }
    }
    Ok(ways)
}

fn subsets(entries: &Entries, service: &str) -> Vec<Place> {
    let defined = entries.resolver(service).into_iter();
    defined
        .flat_map(|resolver| &resolver.subsets)
        .map(|(name, definition)| Place {
            service: service.to_owned(),
            subset: Some((name.clone(), definition.clone())),
            is_remote: false,
        })
        .collect()
}

impl Place {
    fn of(target: &Target, entries: &Entries, datacenter: &str) -> Place {
        let resolver = entries.resolver(&target.service);
        let definition = resolver.and_then(|it| it.subsets.get(&target.subset));
        Place {
            service: target.service.to_ascii_lowercase(),
            subset: definition.map(|it| (target.subset.clone(), it.clone())),
            is_remote: target.datacenter != datacenter,
        }
    }

    /// Another datacenter is not asked, and counts as serving.
    fn serves(&self, instances: &Instances) -> bool {
        let all = instances.get(&self.service).into_iter().flatten();
        let mut usable =
            all.filter(|it| it.health() != Health::Critical && it.weight_effective() > 0);
        match &self.subset {
            _ if self.is_remote => true,
            None => usable.next().is_some(),
            Some((name, definition)) => Subset::new(&self.service, name, definition)
                .is_ok_and(|subset| usable.any(|instance| subset.holds(instance))),
        }
    }

    fn label(&self) -> String {
        match &self.subset {
            Some((name, _)) => format!("the subset {name} of {}", self.service),
            None => self.service.clone(),
        }
    }
}
