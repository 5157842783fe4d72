//! Compiles the config entries of a service to the form in which each call can follow them quickly.
//!
//! `walk` of `callboard_proto` says where calls go. Entries that cannot be followed are an error of
//! the service that uses them; other services are not affected.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use callboard_proto::config_entry::walk::{
    self, Destination, RoutingEntries as _, Share, TargetKey, Walk,
};
use callboard_proto::config_entry::{
    Algorithm, HeaderModifiers, Route, RouteDestination, ServiceResolver,
};
use callboard_proto::spill::{self, Spill};

use super::branch::Branch;
use super::change::{HeaderChanges, Rewrite};
use super::entries::{Entries, Lookups};
use super::error::RuleError;
use super::hash::Hashes;
use super::matcher::Matcher;
use super::retry;
use super::rules::{Action, RingSize, Rules, Target};
use super::split::Split;
use super::subset::Subset;
use super::visit::Versions;

/// Maximum number of targets of one service. A control node accepts no more.
const TARGETS_MAX: usize = 10_000;
/// Envoy's defaults for the minimum and maximum number of points on a ring.
const RING_SIZE_DEFAULTS: RingSize = RingSize {
    points_min: 1024,
    points_max: 8 << 20,
};

/// Compiles the config entries of `service` (router, splitter and resolver) to the rules by which a
/// client routes each call to a target: a subset of a service in a datacenter.
///
/// Returns `None` if the service has no entry that affects its clients. `datacenter` is the
/// client's own, or empty if that is not known.
///
/// ```
/// use callboard::call::route::CallView;
/// use callboard::internal::route::{Entries, compile};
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
    compile_through(&Lookups::new(entries), service, datacenter)
}

/// As [`compile`]. Afterwards `entries` knows the services on which the result depends.
pub(crate) fn compile_through(
    entries: &Lookups<'_>,
    service: &str,
    datacenter: &str,
) -> Result<Option<Rules>, RuleError> {
    if !affects_clients(entries, service) {
        return Ok(None);
    }

    // Compiling the routes also fills `compiler.targets` with the targets that they can reach.
    let mut compiler = Compiler {
        entries,
        walk: Walk::new(entries, datacenter),
        datacenter,
        targets: Vec::new(),
        positions: HashMap::new(),
        skipped: Vec::new(),
    };
    let mut routes = Vec::new();
    for (route, destination) in compiler.walk.routes(service) {
        routes.push(compiler.route(route, destination)?);
    }
    let hashes = hash_sources(entries.resolver(service))?;
    let targets = compiler.targets;

    Ok(Some(Rules {
        service: service.into(),
        versions: Versions::of(service, targets.iter().map(|target| target.subset.as_ref())),
        routes,
        targets,
        hashes,
        skipped: compiler.skipped,
    }))
}

/// Returns whether a service has an entry that its clients must follow. Of `service-defaults`, only
/// the limit of connections is a rule.
fn affects_clients(entries: &Lookups<'_>, service: &str) -> bool {
    entries.router(service).is_some()
        || entries.splitter(service).is_some()
        || entries.resolver(service).is_some()
        || connections_max(entries, service).is_some()
}

fn connections_max(entries: &Lookups<'_>, service: &str) -> Option<u32> {
    let limit = entries.defaults(service)?.max_inbound_connections;
    (limit > 0).then_some(limit)
}

fn hash_sources(resolver: Option<&ServiceResolver>) -> Result<Hashes, RuleError> {
    match resolver.and_then(|entry| entry.load_balancer.as_ref()) {
        Some(balancer) => Hashes::new(&balancer.hash_policies),
        None => Ok(Hashes::default()),
    }
}

/// Returns the bounds of the ring that a resolver configures, with Envoy's defaults.
fn ring_size(resolver: Option<&ServiceResolver>) -> RingSize {
    let config = resolver.and_then(|entry| entry.load_balancer.as_ref()?.ring_hash_config.as_ref());
    let Some(config) = config else {
        return RING_SIZE_DEFAULTS;
    };
    RingSize {
        points_min: size_or(config.minimum_ring_size, RING_SIZE_DEFAULTS.points_min),
        points_max: size_or(config.maximum_ring_size, RING_SIZE_DEFAULTS.points_max),
    }
}

fn size_or(configured: u64, default: u32) -> u32 {
    match configured {
        0 => default,
        size => u32::try_from(size).unwrap_or(u32::MAX),
    }
}

/// Parses the `Policy` of a resolver. `None` leaves the choice to the application.
fn algorithm(policy: &str) -> Result<Option<Algorithm>, RuleError> {
    match Algorithm::named(policy) {
        None if !policy.is_empty() => Err(RuleError::malformed("policy", policy)),
        named => Ok(named),
    }
}

struct Compiler<'a> {
    entries: &'a Lookups<'a>,
    walk: Walk<'a>,
    datacenter: &'a str,
    targets: Vec<Target>,
    /// The position of each target in `targets`.
    positions: HashMap<TargetKey, usize>,
    skipped: Vec<String>,
}

impl<'a> Compiler<'a> {
    /// Compiles one route. Without conditions it matches every call.
    fn route(
        &mut self,
        route: Option<&Route>,
        destination: Destination<'a>,
    ) -> Result<(Matcher, Action), RuleError> {
        let http = route.and_then(|route| route.matches.as_ref()?.http.as_ref());
        let matcher = match http {
            Some(http) => Matcher::new(http)?,
            None => Matcher::default(),
        };

        let shares = self.walk.shares(destination).map_err(RuleError::of_walk)?;
        let mut branches = Vec::new();
        for share in shares.iter().filter(|share| share.weight > 0) {
            branches.push(self.branch(share)?);
        }
        // With a single branch, a call needs no draw.
        let weights: Vec<u64> = branches.iter().map(|branch| branch.weight).collect();
        let split = Split::new(&weights).filter(|_| branches.len() > 1);

        let no_settings = RouteDestination::default();
        let settings = route.and_then(|route| route.destination.as_ref());
        let settings = settings.unwrap_or(&no_settings);
        let action = Action {
            split,
            branches,
            rewrite: Rewrite::new(&settings.prefix_rewrite, http),
            request: HeaderChanges::new(settings.request_headers.as_ref())?,
            response: HeaderChanges::new(settings.response_headers.as_ref())?,
            timeout: settings.request_timeout.positive(),
            retry: retry::policy(settings, matcher.names_methods()),
        };
        Ok((matcher, action))
    }

    fn branch(&mut self, share: &Share<'_>) -> Result<Branch, RuleError> {
        let target = self.walk.target(share.destination);
        let splits = || share.splits.iter();
        Ok(Branch {
            weight: share.weight,
            request: header_changes(splits().map(|split| &split.request_headers))?,
            response: header_changes(splits().map(|split| &split.response_headers))?,
            target: self.add_with_failover(target.map_err(RuleError::of_walk)?)?,
        })
    }

    /// Returns the position of a target. The first call for it adds it, with its failover targets.
    fn add_with_failover(&mut self, target: walk::Target) -> Result<usize, RuleError> {
        let mut added = VecDeque::new();
        let position = self.add(target, &mut added)?;

        // A failover target may be the target of another route, and then needs its own failover.
        while let Some((primary, target)) = added.pop_front() {
            let failover = self.walk.failover(&target).map_err(RuleError::of_walk)?;
            for peer in failover.peers {
                let description = format!("failover of {} to {peer}", target.service);
                self.skipped.push(description);
            }
            for other in failover.targets {
                let other = self.add(other, &mut added)?;
                self.targets[primary].failover.push(other);
            }

            if let Some(resolver) = self.entries.resolver(&target.service) {
                self.targets[primary].spill = Spill::of(resolver, self.leaves_datacenter(primary));
            }
        }
        Ok(position)
    }

    /// Returns whether a target fails over to another datacenter.
    fn leaves_datacenter(&self, position: usize) -> bool {
        let target = &self.targets[position];
        let mut failover = target.failover.iter().map(|other| &self.targets[*other]);
        failover.any(|other| other.datacenter() != target.datacenter())
    }

    /// Returns the position of a target. A new one has no failover yet, and is put into `added`.
    fn add(
        &mut self,
        target: walk::Target,
        added: &mut VecDeque<(usize, walk::Target)>,
    ) -> Result<usize, RuleError> {
        if let Some(position) = self.positions.get(&target.key()) {
            return Ok(*position);
        }
        if self.targets.len() >= TARGETS_MAX {
            return Err(RuleError::too_many("targets", TARGETS_MAX, &target.service));
        }

        let position = self.targets.len();
        self.targets.push(self.with_settings(&target)?);
        self.positions.insert(target.key(), position);
        added.push_back((position, target));
        Ok(position)
    }

    /// Completes a target with the settings of its resolver, except for its failover and spill.
    fn with_settings(&self, target: &walk::Target) -> Result<Target, RuleError> {
        let service = &target.service;
        let resolver = self.entries.resolver(service);
        let definition = resolver.and_then(|entry| entry.subsets.get(&target.subset));
        let subset = definition.map(|definition| Subset::new(service, &target.subset, definition));

        // This is the name under which the service is watched.
        let name = if target.datacenter == self.datacenter {
            service.clone()
        } else {
            spill::in_datacenter(service, &target.datacenter)
        };

        // A resolver may set another policy for each datacenter.
        let policy = resolver.map_or("", |entry| spill::policy(entry, &target.datacenter));
        Ok(Target {
            service: Arc::from(name),
            subset: subset.transpose()?,
            algorithm: algorithm(policy)?,
            hashes: hash_sources(resolver)?,
            connect_timeout: resolver.and_then(|entry| entry.connect_timeout.positive()),
            request_timeout: resolver.and_then(|entry| entry.request_timeout.positive()),
            connections_max: connections_max(self.entries, service),
            failover: Vec::new(),
            spill: Spill::default(),
            ring_size: ring_size(resolver),
            is_strict_subset: resolver.is_some_and(spill::has_strict_subsets),
        })
    }
}

fn header_changes<'a>(
    of_splits: impl Iterator<Item = &'a Option<HeaderModifiers>>,
) -> Result<Vec<HeaderChanges>, RuleError> {
    let written = of_splits.flatten();
    written.map(|it| HeaderChanges::new(Some(it))).collect()
}
