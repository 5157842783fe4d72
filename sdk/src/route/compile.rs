//! Compiles the config entries of a service: routes lead to splits, splits to resolvers, and
//! resolvers to targets.
//!
//! Chains of redirects and splits are followed up to a limit, and cycles are refused. Entries that
//! cannot be followed are an error of the service that uses them; other services are not affected.
//! Targets in peers are skipped where there is an alternative, and refused otherwise.

use std::collections::HashMap;
use std::sync::Arc;

use callboard_proto::config_entry::{
    FailoverTarget, RingHashConfig, RouteDestination, ServiceResolver,
};
use callboard_proto::duration::GoDuration;
use callboard_proto::spill::{self, Spill};

use super::change::{HeaderChanges, Rewrite};
use super::entries::Entries;
use super::error::{DEPTH_MAX, RuleError};
use super::hash::Hashes;
use super::matcher::Matcher;
use super::retry;
use super::rules::{Action, Algorithm, Branch, Rules, Target};
use super::split::Split;
use super::subset::Subset;

/// Maximum number of targets of one service.
const TARGETS_MAX: usize = 256;
/// Maximum number of routes of one service.
const ROUTES_MAX: usize = 1024;

/// Compiles the rules of a service; none when no entry affects its clients. `datacenter` is the
/// client's own, empty when it is not known.
///
/// ```
/// use callboard::route::{CallView, Entries, compile};
/// use callboard_proto::config_entry::ConfigEntry;
///
/// let entry = |text: &str| serde_json::from_str::<ConfigEntry>(text).unwrap();
/// let entries: Entries = [
///     entry(r#"{"Kind": "service-resolver", "Name": "web", "Subsets": {"v1": {"Filter": "Service.Meta.version == v1"},
///         "v2": {"Filter": "Service.Meta.version == v2"}}}"#),
///     entry(r#"{"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 95, "ServiceSubset": "v1"},
///         {"Weight": 5, "ServiceSubset": "v2"}]}"#),
/// ].into_iter().collect();
/// let rules = compile(&entries, "web", "").unwrap().unwrap();
/// let get = http::Request::get("/").body(()).unwrap();
/// let to_v2 = |turn: &u64| {
///     let chosen = rules.choose(&CallView::of(&get), None, *turn);
///     rules.targets()[chosen.target].subset.as_ref().unwrap().name() == "v2"
/// };
/// assert_eq!((0..1000).filter(to_v2).count(), 50);
/// ```
///
/// # Errors
/// [`RuleError`] when the entries cannot be followed.
pub fn compile(
    entries: &Entries,
    service: &str,
    datacenter: &str,
) -> Result<Option<Rules>, RuleError> {
    let bounded = entries
        .defaults(service)
        .is_some_and(|entry| entry.max_inbound_connections > 0);
    let unaffected = entries.router(service).is_none()
        && entries.splitter(service).is_none()
        && entries.resolver(service).is_none()
        && !bounded;
    if unaffected {
        return Ok(None);
    }
    let mut compiler = Compiler {
        entries,
        datacenter,
        targets: Vec::new(),
        places: HashMap::new(),
        skipped: Vec::new(),
    };
    let routes = compiler.routes(service)?;
    let hashes = match entries
        .resolver(service)
        .and_then(|entry| entry.load_balancer.as_ref())
    {
        Some(entry) => Hashes::new(&entry.hash_policies)?,
        None => Hashes::default(),
    };
    let Compiler {
        targets, skipped, ..
    } = compiler;
    let resolver = |target: &Target| entries.resolver(spill::split(&target.service).0);
    let ring_sizes = targets
        .iter()
        .map(|target| ring_size(resolver(target)))
        .collect();
    let spills = targets.iter().map(|target| {
        let leaves = target
            .failover
            .iter()
            .any(|other| targets[*other].datacenter() != target.datacenter());
        resolver(target)
            .map(|resolver| Spill::of(resolver, leaves))
            .unwrap_or_default()
    });
    let spills = spills.collect();
    let strict = targets
        .iter()
        .map(|target| resolver(target).is_some_and(spill::has_strict_subsets))
        .collect();
    Ok(Some(Rules {
        service: service.into(),
        routes,
        targets,
        ring_sizes,
        spills,
        strict,
        hashes,
        skipped,
    }))
}

/// Returns the bounds of the ring that a resolver configures, with Envoy's defaults.
fn ring_size(resolver: Option<&ServiceResolver>) -> (u32, u32) {
    let config = resolver.and_then(|entry| entry.load_balancer.as_ref()?.ring_hash_config.as_ref());
    let size = |of: fn(&RingHashConfig) -> u64, default| match config.map_or(0, of) {
        0 => default,
        size => u32::try_from(size).unwrap_or(u32::MAX),
    };
    (
        size(|config| config.minimum_ring_size, 1024),
        size(|config| config.maximum_ring_size, 8 << 20),
    )
}

struct Compiler<'a> {
    entries: &'a Entries,
    datacenter: &'a str,
    targets: Vec<Target>,
    places: HashMap<(String, String), usize>,
    skipped: Vec<String>,
}

impl Compiler<'_> {
    fn routes(&mut self, service: &str) -> Result<Vec<(Matcher, Action)>, RuleError> {
        let mut routes = Vec::new();
        let entries = self.entries;
        for route in entries
            .router(service)
            .map_or(&[][..], |router| &router.routes)
        {
            if routes.len() >= ROUTES_MAX {
                return Err(RuleError::Bound {
                    service: service.to_owned(),
                    what: "routes",
                    max: ROUTES_MAX,
                });
            }
            let http = route
                .matches
                .as_ref()
                .and_then(|matches| matches.http.as_ref());
            let matcher = http.map_or_else(|| Ok(Matcher::default()), Matcher::new)?;
            let none = RouteDestination::default();
            let destination = route.destination.as_ref().unwrap_or(&none);
            let mut action = self.action(
                filled(&destination.service, service),
                &destination.service_subset,
            )?;
            action.rewrite = Rewrite::new(&destination.prefix_rewrite, http);
            action.request = HeaderChanges::new(destination.request_headers.as_ref())?;
            action.response = HeaderChanges::new(destination.response_headers.as_ref())?;
            action.timeout = destination.request_timeout.positive();
            action.retry = retry::policy(destination, matcher.names_methods());
            routes.push((matcher, action));
        }
        routes.push((Matcher::default(), self.action(service, "")?));
        Ok(routes)
    }

    fn action(&mut self, service: &str, subset: &str) -> Result<Action, RuleError> {
        let mut branches = Vec::new();
        let whole = Branch {
            weight: 1,
            target: 0,
            request: Vec::new(),
            response: Vec::new(),
        };
        self.branches(service, subset, &whole, 0, &mut branches)?;
        let weights: Vec<u64> = branches.iter().map(|branch| branch.weight).collect();
        let split = if branches.len() > 1 {
            Split::new(&weights)
        } else {
            None
        };
        Ok(Action {
            split,
            branches,
            rewrite: None,
            request: HeaderChanges::default(),
            response: HeaderChanges::default(),
            timeout: None,
            retry: None,
        })
    }

    /// Adds the shares of a service, or of one of its subsets, within `part` of the calls.
    fn branches(
        &mut self,
        service: &str,
        subset: &str,
        part: &Branch,
        depth: usize,
        found: &mut Vec<Branch>,
    ) -> Result<(), RuleError> {
        let entries = self.entries;
        let splitter = if subset.is_empty() {
            entries.splitter(service)
        } else {
            None
        };
        let shares: Vec<(u64, _)> = splitter
            .map_or(&[][..], |splitter| &splitter.splits)
            .iter()
            // Weights count in steps of 0.01 %.
            .map(|split| {
                (
                    (split.weight.clamp(0.0, 100.0) * 100.0).round() as u64,
                    split,
                )
            })
            .filter(|(weight, _)| *weight > 0)
            .collect();
        if shares.is_empty() {
            let target = self.target(service, subset, &mut Vec::new())?;
            found.push(Branch {
                target,
                ..part.clone()
            });
            return Ok(());
        }
        // Nested splits multiply the weights: four levels fit into the numbers, and more are
        // treated as a cycle.
        if depth >= 4 {
            return Err(RuleError::Loop {
                what: "splits",
                service: service.to_owned(),
            });
        }
        // A direct target counts in the same steps as a nested split, so that the shares add up.
        for (weight, split) in shares {
            let mut part = part.clone();
            part.weight = part.weight.saturating_mul(weight);
            part.request
                .push(HeaderChanges::new(split.request_headers.as_ref())?);
            part.response
                .push(HeaderChanges::new(split.response_headers.as_ref())?);
            let to = filled(&split.service, service);
            // A split to the service itself means its instances, not the splitter again.
            if to.eq_ignore_ascii_case(service)
                || !split.service_subset.is_empty()
                || entries.splitter(to).is_none()
            {
                part.weight = part.weight.saturating_mul(10_000u64.pow(3 - depth as u32));
                part.target = self.target(to, &split.service_subset, &mut Vec::new())?;
                found.push(part);
            } else {
                self.branches(to, "", &part, depth + 1, found)?;
            }
            if found.len() > TARGETS_MAX {
                return Err(RuleError::Bound {
                    service: service.to_owned(),
                    what: "shares",
                    max: TARGETS_MAX,
                });
            }
        }
        Ok(())
    }

    /// Returns the position of a target, which the first call resolves. `seen` contains the
    /// services on the way to it.
    fn target(
        &mut self,
        name: &str,
        subset: &str,
        seen: &mut Vec<(String, String)>,
    ) -> Result<usize, RuleError> {
        let (service, datacenter) = self.split(name);
        let entries = self.entries;
        let resolver = entries.resolver(service);
        let key = (name.to_ascii_lowercase(), subset.to_owned());
        if seen.len() >= DEPTH_MAX || seen.contains(&key) {
            return Err(RuleError::Loop {
                what: "redirects",
                service: service.to_owned(),
            });
        }
        if let Some(redirect) = resolver.and_then(|entry| entry.redirect.as_ref()) {
            for place in [&redirect.peer, &redirect.sameness_group] {
                if !place.is_empty() {
                    return Err(RuleError::Elsewhere {
                        service: service.to_owned(),
                        place: place.clone(),
                    });
                }
            }
            let to = filled(&redirect.service, service);
            let to_subset = filled(
                &redirect.service_subset,
                if to.eq_ignore_ascii_case(service) {
                    subset
                } else {
                    ""
                },
            );
            let to = self.name(to, filled(&redirect.datacenter, &datacenter));
            // A redirect to a datacenter or subset of the same service ends there.
            if !to.eq_ignore_ascii_case(name) || to_subset != subset {
                seen.push(key);
                return self.target(&to, to_subset, seen);
            }
        }
        let subset = match resolver {
            Some(entry) if subset.is_empty() => &entry.default_subset,
            _ => subset,
        };
        let key = (name.to_ascii_lowercase(), subset.to_owned());
        if let Some(place) = self.places.get(&key) {
            return Ok(*place);
        }
        if self.targets.len() >= TARGETS_MAX {
            return Err(RuleError::Bound {
                service: service.to_owned(),
                what: "targets",
                max: TARGETS_MAX,
            });
        }
        let target = self.resolve(name, subset, resolver)?;
        let place = self.targets.len();
        self.places.insert(key, place);
        self.targets.push(target);
        if let Some(resolver) = resolver {
            let failover = self.failover(
                name,
                subset,
                &spill::failover(resolver, subset, self.datacenter),
                place,
            )?;
            self.targets[place].failover = failover;
        }
        Ok(place)
    }

    /// Returns the name under which a service of a datacenter is watched.
    fn name(&self, service: &str, datacenter: &str) -> String {
        match datacenter.eq_ignore_ascii_case(self.datacenter) {
            true => service.to_owned(),
            false => spill::in_datacenter(service, datacenter),
        }
    }

    /// Returns the service and the datacenter of such a name.
    fn split<'n>(&self, name: &'n str) -> (&'n str, String) {
        let (service, datacenter) = spill::split(name);
        (service, datacenter.unwrap_or(self.datacenter).to_owned())
    }

    fn resolve(
        &self,
        name: &str,
        subset: &str,
        resolver: Option<&ServiceResolver>,
    ) -> Result<Target, RuleError> {
        let (service, datacenter) = self.split(name);
        let definition = resolver.and_then(|entry| entry.subsets.get(subset));
        let part = match definition {
            _ if subset.is_empty() => None,
            Some(definition) => Some(Subset::new(service, subset, definition)?),
            None => {
                return Err(RuleError::NoSubset {
                    service: service.to_owned(),
                    subset: subset.to_owned(),
                });
            }
        };
        let balancer = resolver.and_then(|entry| entry.load_balancer.as_ref());
        let algorithm = match resolver.map_or("", |entry| spill::policy(entry, &datacenter)) {
            "" => None,
            "random" => Some(Algorithm::Random),
            "round_robin" => Some(Algorithm::RoundRobin),
            "least_request" => Some(Algorithm::LeastRequest),
            "ring_hash" => Some(Algorithm::RingHash),
            "maglev" => Some(Algorithm::Maglev),
            other => {
                return Err(RuleError::Malformed {
                    what: "policy",
                    text: other.to_owned(),
                });
            }
        };
        let time = |of: fn(&ServiceResolver) -> GoDuration| {
            resolver.and_then(|entry| of(entry).positive())
        };
        let connections = self
            .entries
            .defaults(service)
            .map_or(0, |entry| entry.max_inbound_connections);
        Ok(Target {
            service: Arc::from(name),
            subset: part,
            algorithm,
            hashes: balancer.map_or_else(
                || Ok(Hashes::default()),
                |entry| Hashes::new(&entry.hash_policies),
            )?,
            connect_timeout: time(|entry| entry.connect_timeout),
            request_timeout: time(|entry| entry.request_timeout),
            connections_max: (connections > 0).then_some(connections),
            failover: Vec::new(),
        })
    }

    /// Resolves the failover targets. The failover of these targets themselves is ignored.
    fn failover(
        &mut self,
        name: &str,
        subset: &str,
        wanted: &[FailoverTarget],
        own: usize,
    ) -> Result<Vec<usize>, RuleError> {
        let (service, datacenter) = self.split(name);
        let mut places = Vec::new();
        for target in wanted {
            if !target.peer.is_empty() {
                self.skipped
                    .push(format!("failover of {service} to {}", target.peer));
                continue;
            }
            let to = filled(&target.service, service);
            let keeps_subset = to.eq_ignore_ascii_case(service) && !target.datacenter.is_empty();
            let to_subset = filled(
                &target.service_subset,
                if keeps_subset { subset } else { "" },
            );
            let to = self.name(to, filled(&target.datacenter, &datacenter));
            let place = self.target(&to, to_subset, &mut Vec::new())?;
            if place != own && !places.contains(&place) {
                places.push(place);
            }
        }
        Ok(places)
    }
}

fn filled<'a>(text: &'a str, otherwise: &'a str) -> &'a str {
    if text.is_empty() { otherwise } else { text }
}
