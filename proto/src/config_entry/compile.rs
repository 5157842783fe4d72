//! Compiles config entries to the discovery chain of a service, which callers follow.
//!
//! A call starts at the service's router, continues to a splitter and ends at a resolver. Each may
//! refer to another service, whose splitter and resolver then apply. Redirects are followed, nested
//! splitters are flattened, and unreachable nodes are removed. Used by the HTTP API; `chain` has
//! checked the entries when they were written.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::chain::{self, Entries};
use super::rules::InvalidEntry;
use super::{
    ConfigEntry, EntryKind, HttpMatch, Route, RouteMatch, ServiceResolver, ServiceRouter,
    ServiceSplitter,
};
use crate::api::discovery_chain::{
    Chain, ChainRequest, FailoverNode, Node, NodeType, ResolverNode, RouteNode, SplitNode, Target,
};
use crate::duration::GoDuration;
use crate::spill;

/// The default connect timeout: 5 s.
const CONNECT_TIMEOUT: GoDuration = GoDuration(5_000_000_000);
/// The maximum number of nodes in a chain.
const NODES_MAX: usize = 10_000;

/// The parameters of a compilation.
#[derive(Debug, Clone, Copy)]
pub struct Asked<'a> {
    /// The service that is called.
    pub service: &'a str,
    /// The datacenter of the caller.
    pub datacenter: &'a str,
    /// The trust domain, as in SPIFFE ids.
    pub trust_domain: &'a str,
    /// The overrides requested by the caller.
    pub request: &'a ChainRequest,
}

/// Compiles the chain of a service. Every name has one, even an unknown one.
///
/// # Errors
/// When the entries form a cycle or refer to missing subsets, which the registry prevents.
pub fn compile(entries: &dyn Entries, asked: Asked<'_>) -> Result<Chain, InvalidEntry> {
    let found = chain::protocol(entries, asked.service);
    let wanted = asked.request.override_protocol.as_str();
    let protocol = if wanted.is_empty() { found } else { wanted };
    let mut compiler = Compiler {
        entries,
        asked,
        // Routers and splitters apply to HTTP only.
        looks_inside: matches!(protocol, "http" | "http2" | "grpc"),
        nodes: BTreeMap::new(),
        targets: BTreeMap::new(),
        customised: if protocol == found {
            String::new()
        } else {
            format!("protocol={protocol}\n")
        },
        under_way: BTreeSet::new(),
    };
    let start = compiler.start()?;
    compiler.multiply_out();
    let Compiler {
        mut nodes,
        mut targets,
        customised,
        ..
    } = compiler;
    drop_unreached(&start, &mut nodes, &mut targets);
    let is_default = nodes
        .get(&start)
        .and_then(|node| node.resolver.as_ref())
        .is_some_and(|resolver| {
            resolver.default
                && targets
                    .get(&resolver.target)
                    .is_some_and(|target| target.service == asked.service)
        });
    let service_meta = match entries.entry(EntryKind::ServiceDefaults, asked.service) {
        Some(ConfigEntry::Defaults(defaults)) => defaults.meta.clone(),
        _ => BTreeMap::new(),
    };
    Ok(Chain {
        service_name: asked.service.to_owned(),
        namespace: "default".to_owned(),
        partition: "default".to_owned(),
        datacenter: asked.datacenter.to_owned(),
        customization_hash: if customised.is_empty() {
            String::new()
        } else {
            format!("{:08x}", fnv1a(&customised))
        },
        default: is_default,
        protocol: protocol.to_owned(),
        service_meta,
        start_node: start,
        nodes,
        targets,
    })
}

/// FNV-1a, 32 bits (draft-eastlake-fnv): enough to distinguish a few customized chains.
fn fnv1a(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash: u32, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

/// The service and subset that a name refers to, before redirects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Meant {
    service: String,
    subset: String,
    datacenter: String,
}

impl Meant {
    fn id(&self) -> String {
        let subset = if self.subset.is_empty() {
            String::new()
        } else {
            format!("{}.", self.subset)
        };
        format!(
            "{subset}{}.default.default.{}",
            self.service, self.datacenter
        )
    }
}

struct Compiler<'a> {
    entries: &'a dyn Entries,
    asked: Asked<'a>,
    looks_inside: bool,
    nodes: BTreeMap<String, Node>,
    targets: BTreeMap<String, Target>,
    /// The applied overrides, as text.
    customised: String,
    /// The splitters being compiled, to detect cycles.
    under_way: BTreeSet<String>,
}

impl<'a> Compiler<'a> {
    fn router(&self, service: &str) -> Option<&'a ServiceRouter> {
        match self
            .entries
            .entry(EntryKind::ServiceRouter, service)
            .filter(|_| self.looks_inside)
        {
            Some(ConfigEntry::Router(router)) => Some(router),
            _ => None,
        }
    }

    fn splitter(&self, service: &str) -> Option<&'a ServiceSplitter> {
        match self
            .entries
            .entry(EntryKind::ServiceSplitter, service)
            .filter(|_| self.looks_inside)
        {
            Some(ConfigEntry::Splitter(splitter)) => Some(splitter),
            _ => None,
        }
    }

    fn resolver_of(&self, service: &str) -> Option<&'a ServiceResolver> {
        match self.entries.entry(EntryKind::ServiceResolver, service) {
            Some(ConfigEntry::Resolver(resolver)) => Some(resolver),
            _ => None,
        }
    }

    fn meant(&self, service: &str, subset: &str) -> Meant {
        Meant {
            service: service.to_owned(),
            subset: subset.to_owned(),
            datacenter: self.asked.datacenter.to_owned(),
        }
    }

    fn add(&mut self, node: Node) -> Result<String, InvalidEntry> {
        let kind = match node.kind {
            NodeType::Router => "router",
            NodeType::Splitter => "splitter",
            NodeType::Resolver => "resolver",
        };
        if self.nodes.len() >= NODES_MAX {
            return Err(InvalidEntry(format!(
                "discovery chain {:?} has more than {NODES_MAX} nodes",
                self.asked.service
            )));
        }
        let key = format!("{kind}:{}", node.name);
        self.nodes.insert(key.clone(), node);
        Ok(key)
    }

    /// Returns the first node of the chain.
    fn start(&mut self) -> Result<String, InvalidEntry> {
        let own = self.asked.service;
        let Some(router) = self.router(own) else {
            return self.splitter_or_resolver(own);
        };
        let mut routes = Vec::with_capacity(router.routes.len() + 1);
        for route in &router.routes {
            let to = route.destination.as_ref();
            let service = to
                .map(|to| to.service.as_str())
                .filter(|name| !name.is_empty())
                .unwrap_or(own);
            let subset = to.map_or("", |to| to.service_subset.as_str());
            let next_node = if subset.is_empty() {
                self.splitter_or_resolver(service)?
            } else {
                let meant = self.meant(service, subset);
                self.resolver(meant, None)?
            };
            routes.push(RouteNode {
                definition: route.clone(),
                next_node,
            });
        }
        // The last route sends all other calls to the service itself.
        let http = HttpMatch {
            path_prefix: "/".to_owned(),
            ..HttpMatch::default()
        };
        let rest = Route {
            matches: Some(RouteMatch { http: Some(http) }),
            destination: None,
        };
        routes.push(RouteNode {
            definition: rest,
            next_node: self.splitter_or_resolver(own)?,
        });
        self.add(Node {
            kind: NodeType::Router,
            name: format!("{own}.default.default"),
            routes,
            splits: Vec::new(),
            resolver: None,
            load_balancer: None,
        })
    }

    fn splitter_or_resolver(&mut self, service: &str) -> Result<String, InvalidEntry> {
        let Some(splitter) = self.splitter(service) else {
            let meant = self.meant(service, "");
            return self.resolver(meant, None);
        };
        let name = format!("{service}.default.default");
        let key = format!("splitter:{name}");
        if self.under_way.contains(&key) {
            return Err(InvalidEntry(format!(
                "discovery chain {:?} goes in a circle, by way of the splitter of {service:?}",
                self.asked.service
            )));
        }
        if self.nodes.contains_key(&key) {
            return Ok(key);
        }
        self.under_way.insert(key.clone());
        let mut splits = Vec::with_capacity(splitter.splits.len());
        for split in &splitter.splits {
            let other = if split.service.is_empty() {
                service
            } else {
                &split.service
            };
            let next_node = if split.service_subset.is_empty() && other != service {
                self.splitter_or_resolver(other)?
            } else {
                let meant = self.meant(other, &split.service_subset);
                self.resolver(meant, None)?
            };
            splits.push(SplitNode {
                definition: split.clone(),
                weight: split.weight,
                next_node,
            });
        }
        self.under_way.remove(&key);
        self.add(Node {
            kind: NodeType::Splitter,
            name,
            routes: Vec::new(),
            splits,
            resolver: None,
            load_balancer: None,
        })
    }

    /// Follows redirects and applies the default subset.
    fn followed(
        &self,
        mut meant: Meant,
    ) -> Result<(Meant, Option<&'a ServiceResolver>), InvalidEntry> {
        let mut seen = BTreeSet::from([meant.clone()]);
        loop {
            let resolver = self.resolver_of(&meant.service);
            let mut next = meant.clone();
            if let Some(redirect) = resolver.and_then(|resolver| resolver.redirect.as_ref()) {
                if !redirect.service.is_empty() && redirect.service != next.service {
                    // A subset belongs to the service that defines it.
                    next = Meant {
                        service: redirect.service.clone(),
                        subset: String::new(),
                        ..next
                    };
                }
                if !redirect.service_subset.is_empty() {
                    next.subset.clone_from(&redirect.service_subset);
                }
                if !redirect.datacenter.is_empty() {
                    next.datacenter.clone_from(&redirect.datacenter);
                }
            }
            if let Some(resolver) = resolver.filter(|_| next == meant && next.subset.is_empty()) {
                next.subset.clone_from(&resolver.default_subset);
            }
            if next == meant {
                return Ok((meant, resolver));
            }
            if !seen.insert(next.clone()) {
                return Err(InvalidEntry(format!(
                    "discovery chain {:?} is redirected in a circle, by way of service {:?}",
                    self.asked.service, next.service
                )));
            }
            meant = next;
        }
    }

    /// Returns the resolver node of a target. `turned_from` is the target whose failover refers to
    /// it, which has no failover of its own.
    fn resolver(
        &mut self,
        meant: Meant,
        turned_from: Option<&str>,
    ) -> Result<String, InvalidEntry> {
        let (meant, resolver) = self.followed(meant)?;
        let id = meant.id();
        let key = format!("resolver:{id}");
        let known = self.nodes.contains_key(&key);
        if known || (turned_from.is_some() && self.targets.contains_key(&id)) {
            return Ok(key);
        }
        if !resolver.map_or(meant.subset.is_empty(), |resolver| {
            resolver.has_subset(&meant.subset)
        }) {
            return Err(InvalidEntry(format!(
                "service {:?} does not have a subset named {:?}",
                meant.service, meant.subset
            )));
        }
        let written = resolver
            .map(|resolver| resolver.connect_timeout)
            .filter(|timeout| timeout.0 > 0);
        let found = written.unwrap_or(CONNECT_TIMEOUT);
        let wanted = self.asked.request.override_connect_timeout;
        let connect_timeout = if wanted.0 > 0 { wanted } else { found };
        if connect_timeout != found {
            self.customise(format!("timeout={connect_timeout}\n"));
        }
        let target = self.target(&meant, &id, resolver, connect_timeout);
        self.targets.insert(id.clone(), target);
        if turned_from.is_some() {
            // Only its target is used; it is not part of the chain.
            return Ok(key);
        }
        let key = self.add(Node {
            kind: NodeType::Resolver,
            name: id.clone(),
            routes: Vec::new(),
            splits: Vec::new(),
            resolver: Some(ResolverNode {
                default: resolver.is_none(),
                connect_timeout,
                request_timeout: resolver
                    .map(|resolver| resolver.request_timeout)
                    .unwrap_or_default(),
                target: id.clone(),
                failover: None,
            }),
            load_balancer: resolver.and_then(|resolver| resolver.load_balancer.clone()),
        })?;
        let failover = match resolver {
            Some(resolver) => self.failover(resolver, &meant, &id)?,
            None => None,
        };
        if let Some(end) = self
            .nodes
            .get_mut(&key)
            .and_then(|node| node.resolver.as_mut())
        {
            end.failover = failover;
        }
        Ok(key)
    }

    fn customise(&mut self, what: String) {
        if !self.customised.contains(&what) {
            self.customised.push_str(&what);
        }
    }

    fn failover(
        &mut self,
        resolver: &'a ServiceResolver,
        meant: &Meant,
        id: &str,
    ) -> Result<Option<FailoverNode>, InvalidEntry> {
        let failover = resolver
            .failover
            .get(&meant.subset)
            .filter(|_| !meant.subset.is_empty());
        let policy = failover
            .or_else(|| resolver.failover.get("*"))
            .and_then(|failover| failover.policy.clone());
        let or = |one: &str, other: &str| {
            if one.is_empty() {
                other.to_owned()
            } else {
                one.to_owned()
            }
        };
        let place = |service: &str, subset: &str, datacenter: &str| {
            let service = or(service, &meant.service);
            // Another service has its own subsets.
            let subset = if service == meant.service {
                or(subset, &meant.subset)
            } else {
                subset.to_owned()
            };
            Meant {
                service,
                subset,
                datacenter: or(datacenter, &meant.datacenter),
            }
        };
        let mut targets: Vec<String> = Vec::new();
        for to in spill::failover(resolver, &meant.subset, self.asked.datacenter) {
            let (turned, _) =
                self.followed(place(&to.service, &to.service_subset, &to.datacenter))?;
            let other = turned.id();
            // A target is not its own failover.
            if other != id && !targets.contains(&other) {
                self.resolver(turned, Some(id))?;
                targets.push(other);
            }
        }
        Ok((!targets.is_empty()).then_some(FailoverNode { targets, policy }))
    }

    fn target(
        &mut self,
        meant: &Meant,
        id: &str,
        resolver: Option<&ServiceResolver>,
        connect_timeout: GoDuration,
    ) -> Target {
        let defaults = match self
            .entries
            .entry(EntryKind::ServiceDefaults, &meant.service)
        {
            Some(ConfigEntry::Defaults(defaults)) => Some(defaults),
            _ => None,
        };
        let external = defaults
            .map(|defaults| defaults.external_sni.clone())
            .filter(|sni| !sni.is_empty());
        let subset = if meant.subset.is_empty() {
            String::new()
        } else {
            format!("{}.", meant.subset)
        };
        let name = format!(
            "{subset}{}.default.{}.internal.{}",
            meant.service, meant.datacenter, self.asked.trust_domain
        );
        let written = defaults.and_then(|defaults| defaults.mesh_gateway.clone());
        let written = written
            .filter(|gateway| !gateway.is_null())
            .unwrap_or_else(|| Value::Object(serde_json::Map::new()));
        let wanted = &self.asked.request.override_mesh_gateway.mode;
        let mesh_gateway = if wanted.is_empty() || written["Mode"] == wanted.as_str() {
            written
        } else {
            let what = format!("gateway={wanted}\n");
            self.customise(what);
            serde_json::json!({"Mode": self.asked.request.override_mesh_gateway.mode})
        };
        Target {
            id: id.to_owned(),
            service: meant.service.clone(),
            service_subset: meant.subset.clone(),
            namespace: "default".to_owned(),
            partition: "default".to_owned(),
            datacenter: meant.datacenter.clone(),
            mesh_gateway,
            subset: resolver
                .and_then(|resolver| resolver.subsets.get(&meant.subset))
                .cloned()
                .unwrap_or_default(),
            connect_timeout,
            external: external.is_some(),
            sni: external.unwrap_or_else(|| name.clone()),
            name,
        }
    }

    /// Replaces a split that leads to another splitter by that splitter's splits.
    fn multiply_out(&mut self) {
        let splitters: Vec<String> = self
            .nodes
            .keys()
            .filter(|key| key.starts_with("splitter:"))
            .cloned()
            .collect();
        for key in splitters {
            // Splitters form no cycle, so this terminates.
            loop {
                let splits = self
                    .nodes
                    .get(&key)
                    .map(|node| node.splits.clone())
                    .unwrap_or_default();
                if !splits
                    .iter()
                    .any(|split| split.next_node.starts_with("splitter:"))
                {
                    break;
                }
                let mut flat: Vec<SplitNode> = Vec::new();
                for split in splits {
                    let Some(inner) = self
                        .nodes
                        .get(&split.next_node)
                        .filter(|node| node.kind == NodeType::Splitter)
                    else {
                        flat.push(split);
                        continue;
                    };
                    flat.extend(inner.splits.iter().map(|inner| SplitNode {
                        definition: inner.definition.clone(),
                        // Rounded to steps of 0.01.
                        weight: (split.weight * inner.weight).round() / 100.0,
                        next_node: inner.next_node.clone(),
                    }));
                }
                if let Some(node) = self.nodes.get_mut(&key) {
                    node.splits = flat;
                }
            }
        }
    }
}

/// Removes nodes and targets that no call can reach.
fn drop_unreached(
    start: &str,
    nodes: &mut BTreeMap<String, Node>,
    targets: &mut BTreeMap<String, Target>,
) {
    let mut reached = BTreeSet::new();
    let mut ends = BTreeSet::new();
    let mut left = vec![start.to_owned()];
    while let Some(key) = left.pop() {
        let Some(node) = nodes.get(&key) else {
            continue;
        };
        if !reached.insert(key) {
            continue;
        }
        left.extend(node.routes.iter().map(|route| route.next_node.clone()));
        left.extend(node.splits.iter().map(|split| split.next_node.clone()));
        if let Some(end) = &node.resolver {
            ends.insert(end.target.clone());
            ends.extend(
                end.failover
                    .iter()
                    .flat_map(|failover| failover.targets.iter().cloned()),
            );
        }
    }
    nodes.retain(|key, _| reached.contains(key));
    targets.retain(|id, _| ends.contains(id));
}
