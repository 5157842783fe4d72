//! Compiles the config entries of a service: routes lead to splits, splits to resolvers, and
//! resolvers to targets.
//!
//! Chains of redirects and splits are followed to their end, and cycles are refused. Entries that
//! cannot be followed are an error of the service that uses them; other services are not affected.
//! Targets in peers are skipped where there is an alternative, and refused otherwise.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use callboard_proto::config_entry::{FailoverTarget, HttpMatch, RouteDestination, ServiceResolver};
use callboard_proto::spill::{self, Spill};

use super::branch::Branch;
use super::change::{HeaderChanges, Rewrite};
use super::entries::Entries;
use super::error::RuleError;
use super::hash::Hashes;
use super::matcher::Matcher;
use super::retry;
use super::rules::{Action, Algorithm, Rules, Target};
use super::split::Split;
use super::subset::Subset;
use super::visit::Versions;

/// Maximum number of targets of one service, and of shares of one split. A control node accepts no
/// more.
const TARGETS_MAX: usize = 10_000;
/// The weight of a whole split: weights count in steps of 0.01 %.
const WHOLE_SPLIT: u64 = 10_000;
/// The weight of all calls, of which four nested splits can take exact shares. Deeper ones are
/// rounded up.
const ALL_CALLS: u64 = WHOLE_SPLIT.pow(4);
/// Envoy's defaults for the minimum and maximum number of points on a ring.
const RING_SIZE_DEFAULTS: (u32, u32) = (1024, 8 << 20);

/// Compiles the config entries of `service` (router, splitter and resolver) to the rules by which a
/// client routes each call to a target: a subset of a service in a datacenter.
///
/// Returns `None` if the service has no entry that affects its clients. `datacenter` is the
/// client's own, or empty if that is not known.
///
/// ```
/// use callboard::call::route::{CallView, Entries, compile};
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
    if !affects_clients(entries, service) {
        return Ok(None);
    }

    // Compiling the routes also fills `compiler.targets` with the targets that they can reach.
    let mut compiler = Compiler {
        entries,
        datacenter,
        targets: Vec::new(),
        positions: HashMap::new(),
        skipped: Vec::new(),
    };
    let routes = compiler.routes(service)?;
    let hashes = hash_sources(entries.resolver(service))?;
    let targets = compiler.targets;

    // These lists have one element for each target, from the resolver of the target's own service.
    // A `Spill` says when calls move to the failover targets, and how fast they return. Its default
    // depends on where those targets are, so all targets must be known first.
    let mut ring_sizes = Vec::new();
    let mut spills = Vec::new();
    let mut strict_subsets = Vec::new();
    for target in &targets {
        // The name of a remote target includes its datacenter: `web.service.dc2.consul`.
        let (target_service, _datacenter) = spill::split(&target.service);
        let resolver = entries.resolver(target_service);
        let mut failover = target.failover.iter().map(|position| &targets[*position]);
        let leaves_datacenter = failover.any(|other| other.datacenter() != target.datacenter());
        let spill = resolver.map(|resolver| Spill::of(resolver, leaves_datacenter));

        ring_sizes.push(ring_size(resolver));
        spills.push(spill.unwrap_or_default());
        // A strict subset keeps its share of a split even while it has no usable endpoint.
        strict_subsets.push(resolver.is_some_and(spill::has_strict_subsets));
    }

    Ok(Some(Rules {
        service: service.into(),
        versions: Versions::of(service, targets.iter().map(|target| target.subset.as_ref())),
        routes,
        targets,
        ring_sizes,
        spills,
        strict_subsets,
        hashes,
        skipped: compiler.skipped,
    }))
}

/// Returns whether a service has an entry that its clients must follow. Of `service-defaults`, only
/// the limit of connections is a rule.
fn affects_clients(entries: &Entries, service: &str) -> bool {
    entries.router(service).is_some()
        || entries.splitter(service).is_some()
        || entries.resolver(service).is_some()
        || connections_max(entries, service).is_some()
}

fn connections_max(entries: &Entries, service: &str) -> Option<u32> {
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
fn ring_size(resolver: Option<&ServiceResolver>) -> (u32, u32) {
    let config = resolver.and_then(|entry| entry.load_balancer.as_ref()?.ring_hash_config.as_ref());
    let Some(config) = config else {
        return RING_SIZE_DEFAULTS;
    };
    (
        size_or(config.minimum_ring_size, RING_SIZE_DEFAULTS.0),
        size_or(config.maximum_ring_size, RING_SIZE_DEFAULTS.1),
    )
}

fn size_or(configured: u64, default: u32) -> u32 {
    match configured {
        0 => default,
        size => u32::try_from(size).unwrap_or(u32::MAX),
    }
}

/// Parses the `Policy` of a resolver. `None` leaves the choice to the application.
fn algorithm(policy: &str) -> Result<Option<Algorithm>, RuleError> {
    match policy {
        "" => Ok(None),
        "random" => Ok(Some(Algorithm::Random)),
        "round_robin" => Ok(Some(Algorithm::RoundRobin)),
        "least_request" => Ok(Some(Algorithm::LeastRequest)),
        "ring_hash" => Ok(Some(Algorithm::RingHash)),
        "maglev" => Ok(Some(Algorithm::Maglev)),
        other => Err(RuleError::malformed("policy", other)),
    }
}

/// Identifies a target: the lower-case name under which its service is watched, and its subset.
type TargetKey = (String, String);

fn target_key(name: &str, subset: &str) -> TargetKey {
    (name.to_ascii_lowercase(), subset.to_owned())
}

struct Compiler<'a> {
    entries: &'a Entries,
    datacenter: &'a str,
    targets: Vec<Target>,
    /// The position of each target in `targets`.
    positions: HashMap<TargetKey, usize>,
    skipped: Vec<String>,
}

impl Compiler<'_> {
    /// Compiles the routes of a service in their order. The last one matches every call.
    fn routes(&mut self, service: &str) -> Result<Vec<(Matcher, Action)>, RuleError> {
        let router = self.entries.router(service);
        let default_destination = RouteDestination::default();

        let mut routes = Vec::new();
        for route in router.iter().flat_map(|router| &router.routes) {
            let conditions = route.matches.as_ref();
            let http = conditions.and_then(|conditions| conditions.http.as_ref());
            let destination = route.destination.as_ref().unwrap_or(&default_destination);
            routes.push(self.route(service, http, destination)?);
        }

        // A call that matches no route goes to the service itself.
        routes.push((Matcher::default(), self.action(service, "")?));
        Ok(routes)
    }

    /// Compiles one route of a service. Without conditions it matches every call.
    fn route(
        &mut self,
        service: &str,
        http: Option<&HttpMatch>,
        destination: &RouteDestination,
    ) -> Result<(Matcher, Action), RuleError> {
        let matcher = match http {
            Some(http) => Matcher::new(http)?,
            None => Matcher::default(),
        };

        let to_service = non_empty_or(&destination.service, service);
        let mut action = self.action(to_service, &destination.service_subset)?;
        action.rewrite = Rewrite::new(&destination.prefix_rewrite, http);
        action.request = HeaderChanges::new(destination.request_headers.as_ref())?;
        action.response = HeaderChanges::new(destination.response_headers.as_ref())?;
        action.timeout = destination.request_timeout.positive();
        action.retry = retry::policy(destination, matcher.names_methods());
        Ok((matcher, action))
    }

    /// Builds an action that divides the calls of a service or subset, and changes nothing else.
    fn action(&mut self, service: &str, subset: &str) -> Result<Action, RuleError> {
        let branches = self.branches(service, subset)?;

        // With a single branch, a call needs no draw.
        let split = if branches.len() > 1 {
            let weights: Vec<u64> = branches.iter().map(|branch| branch.weight).collect();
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

    /// Flattens the splitter of `service` and the splitters nested in it, so that a call needs only
    /// one weighted choice. Returns one branch (a weight, a target and header changes) for each
    /// final destination.
    fn branches(&mut self, service: &str, subset: &str) -> Result<Vec<Branch>, RuleError> {
        let entries = self.entries;
        let all_calls = Branch {
            weight: ALL_CALLS,
            target: 0,
            request: Vec::new(),
            response: Vec::new(),
        };
        let mut pending = vec![Share {
            service,
            subset,
            splitters: Vec::new(),
            branch: all_calls,
        }];

        let mut branches = Vec::new();
        while let Some(share) = pending.pop() {
            let parts = share.divide(entries)?;
            if parts.is_empty() {
                let target = self.target(share.service, share.subset)?;
                branches.push(Branch {
                    target,
                    ..share.branch
                });
            }

            // The order of the branches decides where a hash goes, so it is that of the entries.
            pending.extend(parts.into_iter().rev());
            if branches.len() + pending.len() > TARGETS_MAX {
                return Err(RuleError::too_many("shares", TARGETS_MAX, service));
            }
        }
        Ok(branches)
    }

    /// Returns the position of the target that a name and a subset lead to. The first call for a
    /// target adds it, with its failover targets.
    fn target(&mut self, name: &str, subset: &str) -> Result<usize, RuleError> {
        let mut next = self.targets.len();
        let position = self.position(name, subset)?;

        // A failover adds targets, which may have a failover too.
        while let Some(added) = self.targets.get(next) {
            let name = added.service.clone();
            let subset = added.subset.as_ref().map_or("", Subset::name).to_owned();
            if let Some(resolver) = self.entries.resolver(spill::split(&name).0) {
                let wanted = spill::failover(resolver, &subset, self.datacenter);
                self.targets[next].failover = self.failover(&name, &subset, &wanted, next)?;
            }
            next += 1;
        }
        Ok(position)
    }

    /// As [`Self::target`], but a new target has no failover yet.
    fn position(&mut self, name: &str, subset: &str) -> Result<usize, RuleError> {
        let (name, subset) = self.follow_redirects(name, subset)?;
        let (service, _) = self.split_name(&name);
        let resolver = self.entries.resolver(service);
        let subset = match resolver {
            Some(resolver) if subset.is_empty() => &resolver.default_subset,
            _ => &subset,
        };

        let key = target_key(&name, subset);
        if let Some(position) = self.positions.get(&key) {
            return Ok(*position);
        }
        if self.targets.len() >= TARGETS_MAX {
            return Err(RuleError::too_many("targets", TARGETS_MAX, service));
        }

        let target = self.resolve(&name, subset, resolver)?;
        let position = self.targets.len();
        self.positions.insert(key, position);
        self.targets.push(target);
        Ok(position)
    }

    /// Returns the name and the subset at the end of a chain of redirects, which may be empty.
    fn follow_redirects(&self, name: &str, subset: &str) -> Result<(String, String), RuleError> {
        let mut name = name.to_owned();
        let mut subset = subset.to_owned();
        let mut visited = HashSet::new();
        loop {
            let key = target_key(&name, &subset);
            if !visited.insert(key) {
                return Err(RuleError::cycle("redirects", spill::split(&name).0));
            }

            let Some((to_name, to_subset)) = self.redirect(&name, &subset)? else {
                return Ok((name, subset));
            };
            name = to_name;
            subset = to_subset;
        }
    }

    /// Returns the name and the subset to which a resolver redirects, if they are others.
    fn redirect(&self, name: &str, subset: &str) -> Result<Option<(String, String)>, RuleError> {
        let (service, datacenter) = self.split_name(name);
        let resolver = self.entries.resolver(service);
        let Some(redirect) = resolver.and_then(|entry| entry.redirect.as_ref()) else {
            return Ok(None);
        };

        // Unlike a failover target, a redirect has no alternative, so it cannot be skipped.
        let unsupported = non_empty_or(&redirect.peer, &redirect.sameness_group);
        if !unsupported.is_empty() {
            return Err(RuleError::Elsewhere {
                service: service.to_owned(),
                place: unsupported.to_owned(),
            });
        }

        // Subsets belong to their service, so a redirect to another service does not keep one.
        let to_service = non_empty_or(&redirect.service, service);
        let keeps_subset = to_service.eq_ignore_ascii_case(service);
        let inherited_subset = if keeps_subset { subset } else { "" };
        let to_subset = non_empty_or(&redirect.service_subset, inherited_subset);
        let to_name = self.name(to_service, non_empty_or(&redirect.datacenter, &datacenter));

        // A redirect to a datacenter or subset of the same service ends there.
        if to_name.eq_ignore_ascii_case(name) && to_subset == subset {
            return Ok(None);
        }
        Ok(Some((to_name, to_subset.to_owned())))
    }

    /// Returns the name under which a service of a datacenter is watched.
    fn name(&self, service: &str, datacenter: &str) -> String {
        if datacenter.eq_ignore_ascii_case(self.datacenter) {
            service.to_owned()
        } else {
            spill::in_datacenter(service, datacenter)
        }
    }

    /// Returns the service and the datacenter of a name that [`Self::name`] has built.
    fn split_name<'n>(&self, name: &'n str) -> (&'n str, String) {
        let (service, datacenter) = spill::split(name);
        (service, datacenter.unwrap_or(self.datacenter).to_owned())
    }

    /// Builds a target from the settings of its resolver, still without its failover.
    fn resolve(
        &self,
        name: &str,
        subset: &str,
        resolver: Option<&ServiceResolver>,
    ) -> Result<Target, RuleError> {
        let (service, datacenter) = self.split_name(name);

        // The empty name stands for all endpoints; any other must be defined.
        let subset = match resolver.and_then(|entry| entry.subsets.get(subset)) {
            _ if subset.is_empty() => None,
            Some(definition) => Some(Subset::new(service, subset, definition)?),
            None => {
                return Err(RuleError::NoSubset {
                    service: service.to_owned(),
                    subset: subset.to_owned(),
                });
            }
        };

        // A resolver may set another policy for each datacenter.
        let policy = resolver.map_or("", |entry| spill::policy(entry, &datacenter));
        Ok(Target {
            service: Arc::from(name),
            subset,
            algorithm: algorithm(policy)?,
            hashes: hash_sources(resolver)?,
            connect_timeout: resolver.and_then(|entry| entry.connect_timeout.positive()),
            request_timeout: resolver.and_then(|entry| entry.request_timeout.positive()),
            connections_max: connections_max(self.entries, service),
            failover: Vec::new(),
        })
    }

    /// Returns the positions of the failover targets of the target at `primary`, which has this
    /// name and subset. The failover of these targets themselves is not part of the list.
    fn failover(
        &mut self,
        name: &str,
        subset: &str,
        wanted: &[FailoverTarget],
        primary: usize,
    ) -> Result<Vec<usize>, RuleError> {
        let (service, datacenter) = self.split_name(name);
        let mut positions = Vec::new();
        for target in wanted {
            // Peers are not supported, but the other targets still serve.
            if !target.peer.is_empty() {
                let description = format!("failover of {service} to {}", target.peer);
                self.skipped.push(description);
                continue;
            }

            // A failover to the same service in another datacenter stays in its subset.
            let to_service = non_empty_or(&target.service, service);
            let keeps_subset =
                to_service.eq_ignore_ascii_case(service) && !target.datacenter.is_empty();
            let inherited_subset = if keeps_subset { subset } else { "" };
            let to_subset = non_empty_or(&target.service_subset, inherited_subset);
            let to_name = self.name(to_service, non_empty_or(&target.datacenter, &datacenter));

            // Redirects and default subsets can lead several entries to the same target.
            let position = self.position(&to_name, to_subset)?;
            if position != primary && !positions.contains(&position) {
                positions.push(position);
            }
        }
        Ok(positions)
    }
}

/// A part of the calls on its way through nested splitters.
struct Share<'a> {
    service: &'a str,
    subset: &'a str,
    /// The services whose splitters have led here.
    splitters: Vec<&'a str>,
    /// The weight and the header changes so far.
    branch: Branch,
}

impl<'a> Share<'a> {
    /// The parts into which a splitter divides this share; none if no splitter applies.
    fn divide(&self, entries: &'a Entries) -> Result<Vec<Self>, RuleError> {
        // A split to a subset, or to the splitter's own service, means instances.
        let is_own = |splitter: &&str| splitter.eq_ignore_ascii_case(self.service);
        let is_final = !self.subset.is_empty() || self.splitters.last().is_some_and(is_own);
        let Some(splitter) = entries.splitter(self.service).filter(|_| !is_final) else {
            return Ok(Vec::new());
        };
        if self.splitters.iter().any(is_own) {
            return Err(RuleError::cycle("splits", self.service));
        }

        let mut parts = Vec::new();
        for split in splitter
            .splits
            .iter()
            .filter(|split| weight_of(split.weight) > 0)
        {
            let mut branch = self.branch.clone();
            branch.weight = branch.weight.div_ceil(WHOLE_SPLIT) * weight_of(split.weight);
            branch
                .request
                .push(HeaderChanges::new(split.request_headers.as_ref())?);
            branch
                .response
                .push(HeaderChanges::new(split.response_headers.as_ref())?);
            parts.push(Self {
                service: non_empty_or(&split.service, self.service),
                subset: &split.service_subset,
                splitters: [&self.splitters[..], &[self.service]].concat(),
                branch,
            });
        }
        Ok(parts)
    }
}

/// Converts the percentage of a split into a part of [`WHOLE_SPLIT`].
fn weight_of(percent: f64) -> u64 {
    (percent.clamp(0.0, 100.0) * 100.0).round() as u64
}

fn non_empty_or<'a>(text: &'a str, otherwise: &'a str) -> &'a str {
    if text.is_empty() { otherwise } else { text }
}
