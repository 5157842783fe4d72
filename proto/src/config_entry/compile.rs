//! Writes the routing of a service as Consul's discovery chain, which the HTTP API and xDS send.
//!
//! [`walk`] says where calls go. Its routes become a router node, the shares of each route a
//! splitter node, and each target a resolver node. `chain` has checked the entries when they were
//! written.

use std::collections::BTreeMap;

use serde_json::Value;

use super::chain::{self, Entries};
use super::discovery_chain::{
    Chain, ChainRequest, FailoverNode, Node, NodeType, ResolverNode, RouteNode, SplitNode, Target,
};
use super::rules::InvalidEntry;
use super::walk::{self, Destination, RoutingEntries, SHARES_MAX, TargetKey, Walk, WalkError};
use super::{
    ConfigEntry, EntryKind, HeaderModifiers, HttpMatch, Route, RouteMatch, ServiceDefaults,
    ServiceResolver, ServiceRouter, ServiceSplitter, Split,
};
use crate::duration::GoDuration;
use crate::text::non_empty_or;

/// The default connect timeout: 5 s.
const CONNECT_TIMEOUT: GoDuration = GoDuration(5_000_000_000);
/// The maximum number of nodes in a chain.
const NODES_MAX: usize = 10_000;

/// The parameters of a compilation.
#[derive(Debug, Clone, Copy)]
pub struct CompileRequest<'a> {
    /// The service that is called.
    pub service: &'a str,
    /// The datacenter of the caller.
    pub datacenter: &'a str,
    /// The trust domain, as in SPIFFE ids.
    pub trust_domain: &'a str,
    /// The overrides requested by the caller.
    pub request: &'a ChainRequest,
}

/// Compiles the config entries of a service to the response of `/v1/discovery-chain/:service`: the
/// graph of router, splitter and resolver nodes that leads a call to its targets.
///
/// A service without entries, even an unknown one, gets a default chain with a single resolver.
///
/// # Errors
/// When the entries form a cycle or refer to missing subsets, which the registry prevents.
pub fn compile(entries: &dyn Entries, params: CompileRequest<'_>) -> Result<Chain, InvalidEntry> {
    let configured_protocol = chain::protocol(entries, params.service);
    let protocol = non_empty_or(&params.request.override_protocol, configured_protocol);

    let routing = Routing {
        entries,
        is_http: chain::is_http(protocol),
    };
    let mut compiler = Compiler {
        routing: &routing,
        walk: Walk::new(&routing, params.datacenter),
        params,
        nodes: BTreeMap::new(),
        targets: BTreeMap::new(),
        target_ids: BTreeMap::new(),
        overrides: String::new(),
    };
    // Overrides that change the chain are recorded, because `customization_hash` is their hash.
    if protocol != configured_protocol {
        compiler.record_override(&format!("protocol={protocol}\n"));
    }

    // Adding the start node adds the whole graph.
    let start_node = compiler.add_start_node()?;

    let service_meta = match entries.entry(EntryKind::ServiceDefaults, params.service) {
        Some(ConfigEntry::Defaults(defaults)) => defaults.meta.clone(),
        _ => BTreeMap::new(),
    };
    Ok(Chain {
        service_name: params.service.to_owned(),
        namespace: "default".to_owned(),
        partition: "default".to_owned(),
        datacenter: params.datacenter.to_owned(),
        customization_hash: compiler.customization_hash(),
        default: compiler.is_default_chain(&start_node),
        protocol: protocol.to_owned(),
        service_meta,
        start_node,
        nodes: compiler.nodes,
        targets: compiler.targets,
    })
}

/// FNV-1a, 32 bits (draft-eastlake-fnv): enough to distinguish a few customized chains.
fn fnv1a(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash: u32, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

/// The entries that apply to the protocol of a chain.
struct Routing<'a> {
    entries: &'a dyn Entries,
    /// Routers and splitters apply to HTTP only.
    is_http: bool,
}

impl RoutingEntries for Routing<'_> {
    fn router(&self, service: &str) -> Option<&ServiceRouter> {
        match self.entries.entry(EntryKind::ServiceRouter, service) {
            Some(ConfigEntry::Router(router)) if self.is_http => Some(router),
            _ => None,
        }
    }

    fn splitter(&self, service: &str) -> Option<&ServiceSplitter> {
        match self.entries.entry(EntryKind::ServiceSplitter, service) {
            Some(ConfigEntry::Splitter(splitter)) if self.is_http => Some(splitter),
            _ => None,
        }
    }

    fn resolver(&self, service: &str) -> Option<&ServiceResolver> {
        match self.entries.entry(EntryKind::ServiceResolver, service) {
            Some(ConfigEntry::Resolver(resolver)) => Some(resolver),
            _ => None,
        }
    }
}

/// A chain under construction. The methods that add a node return its key in `nodes`.
struct Compiler<'a> {
    routing: &'a Routing<'a>,
    walk: Walk<'a>,
    params: CompileRequest<'a>,
    nodes: BTreeMap<String, Node>,
    targets: BTreeMap<String, Target>,
    /// The key in `targets` of each target, which has the spelling that was met first.
    target_ids: BTreeMap<TargetKey, String>,
    /// The caller's overrides that changed something, one a line.
    overrides: String,
}

impl<'a> Compiler<'a> {
    /// Says in the terms of a discovery chain why its entries cannot be followed.
    fn invalid(&self, error: WalkError) -> InvalidEntry {
        let chain = self.params.service;
        InvalidEntry(match error {
            WalkError::SplitCycle(via) => format!(
                "discovery chain {chain:?} goes in a circle, by way of the splitter of {via:?}"
            ),
            WalkError::RedirectCycle(via) => format!(
                "discovery chain {chain:?} is redirected in a circle, by way of service {via:?}"
            ),
            WalkError::TooManyShares(_) => {
                format!("discovery chain {chain:?} has more than {SHARES_MAX} nested splits")
            }
            WalkError::NoSubset { service, subset } => {
                format!("service {service:?} does not have a subset named {subset:?}")
            }
            WalkError::Elsewhere { .. } => error.to_string(),
        })
    }

    fn add_node(&mut self, node: Node) -> Result<String, InvalidEntry> {
        let kind = match node.kind {
            NodeType::Router => "router",
            NodeType::Splitter => "splitter",
            NodeType::Resolver => "resolver",
        };
        if self.nodes.len() >= NODES_MAX {
            return Err(InvalidEntry(format!(
                "discovery chain {:?} has more than {NODES_MAX} nodes",
                self.params.service
            )));
        }

        let key = format!("{kind}:{}", node.name);
        self.nodes.insert(key.clone(), node);
        Ok(key)
    }

    /// Builds the graph of the discovery chain, and returns the key of the node at which calls
    /// enter it. That node is the service's router, else its splitter, else its resolver.
    fn add_start_node(&mut self) -> Result<String, InvalidEntry> {
        let service = self.params.service;
        let mut routes = Vec::new();
        for (route, destination) in self.walk.routes(service) {
            routes.push(RouteNode {
                definition: route.cloned().unwrap_or_else(catch_all_route),
                next_node: self.add_splitter_or_resolver(destination)?,
            });
        }
        if self.routing.router(service).is_none() {
            return Ok(routes.swap_remove(0).next_node);
        }

        self.add_node(Node {
            kind: NodeType::Router,
            // Consul's format is `<service>.<namespace>.<partition>`.
            name: format!("{service}.default.default"),
            routes,
            splits: Vec::new(),
            resolver: None,
            load_balancer: None,
        })
    }

    /// Adds the part of the discovery chain for the calls of a route, and returns the key of its
    /// first node. Nested splitters become one node.
    fn add_splitter_or_resolver(&mut self, to: Destination<'a>) -> Result<String, InvalidEntry> {
        // Consul's format is `<service>.<namespace>.<partition>`.
        let name = format!("{}.default.default", to.service);
        // Several routes may lead to the same splitter.
        let key = format!("splitter:{name}");
        if to.subset.is_empty() && self.nodes.contains_key(&key) {
            return Ok(key);
        }

        let shares = self.walk.shares(to).map_err(|error| self.invalid(error))?;
        if shares.iter().all(|share| share.splits.is_empty()) {
            return self.add_resolver(to);
        }

        let mut splits = Vec::with_capacity(shares.len());
        for share in shares {
            splits.push(SplitNode {
                definition: merged(&share.splits),
                weight: share.percent(),
                next_node: self.add_resolver(share.destination)?,
            });
        }

        self.add_node(Node {
            kind: NodeType::Splitter,
            name,
            routes: Vec::new(),
            splits,
            resolver: None,
            load_balancer: None,
        })
    }

    /// Adds a resolver node, the last step of a discovery chain, and returns its key. The node
    /// names the target that finally gets the calls, and its failover targets.
    fn add_resolver(&mut self, to: Destination<'_>) -> Result<String, InvalidEntry> {
        let target = self.walk.target(to).map_err(|error| self.invalid(error))?;
        let id = self.add_target(&target);

        // Several routes or splits may lead to the same resolver.
        let key = format!("resolver:{id}");
        if self.nodes.contains_key(&key) {
            return Ok(key);
        }

        let resolver = self.routing.resolver(&target.service);
        let node = ResolverNode {
            // Consul marks a node as default if no config entry defines it.
            default: resolver.is_none(),
            connect_timeout: self.targets[&id].connect_timeout,
            request_timeout: resolver.map(|it| it.request_timeout).unwrap_or_default(),
            target: id.clone(),
            failover: self.add_failover_targets(&target)?,
        };
        self.add_node(Node {
            kind: NodeType::Resolver,
            name: id,
            routes: Vec::new(),
            splits: Vec::new(),
            resolver: Some(node),
            load_balancer: resolver.and_then(|resolver| resolver.load_balancer.clone()),
        })
    }

    /// Adds the failover targets of `primary`, which get no nodes, and returns their list.
    fn add_failover_targets(
        &mut self,
        primary: &walk::Target,
    ) -> Result<Option<FailoverNode>, InvalidEntry> {
        let failover = self.walk.failover(primary);
        let failover = failover.map_err(|error| self.invalid(error))?;
        if failover.targets.is_empty() {
            return Ok(None);
        }

        let resolver = self.routing.resolver(&primary.service);
        let entry = resolver.and_then(|resolver| resolver.failover_of(&primary.subset));
        let targets = failover.targets.iter().map(|it| self.add_target(it));
        Ok(Some(FailoverNode {
            targets: targets.collect(),
            policy: entry.and_then(|entry| entry.policy.clone()),
        }))
    }

    /// Adds a target with the settings that a proxy needs to connect to it, and returns its id.
    fn add_target(&mut self, target: &walk::Target) -> String {
        if let Some(id) = self.target_ids.get(&target.key()) {
            return id.clone();
        }

        let resolver = self.routing.resolver(&target.service);
        let subset = resolver.and_then(|resolver| resolver.subsets.get(&target.subset));
        let defaults = match self
            .routing
            .entries
            .entry(EntryKind::ServiceDefaults, &target.service)
        {
            Some(ConfigEntry::Defaults(defaults)) => Some(&**defaults),
            _ => None,
        };
        // The request may override these two. Both calls record such an override, which changes
        // the customization hash of the chain.
        let connect_timeout = self.connect_timeout(resolver);
        let mesh_gateway = self.mesh_gateway(defaults);

        // Consul's format is `[<subset>.]<service>.<namespace>.<dc>.internal.<trust domain>`. This
        // name is also the TLS server name, unless an external service sets `ExternalSNI`.
        let instances = match target.subset.as_str() {
            "" => target.service.clone(),
            subset => format!("{subset}.{}", target.service),
        };
        let datacenter = &target.datacenter;
        let trust_domain = self.params.trust_domain;
        let name = format!("{instances}.default.{datacenter}.internal.{trust_domain}");
        let id = format!("{instances}.default.default.{datacenter}");
        let external_sni = defaults.map_or("", |defaults| &defaults.external_sni);

        let compiled = Target {
            id: id.clone(),
            service: target.service.clone(),
            service_subset: target.subset.clone(),
            namespace: "default".to_owned(),
            partition: "default".to_owned(),
            datacenter: target.datacenter.clone(),
            mesh_gateway,
            subset: subset.cloned().unwrap_or_default(),
            connect_timeout,
            external: !external_sni.is_empty(),
            sni: non_empty_or(external_sni, &name).to_owned(),
            name,
        };
        self.target_ids.insert(target.key(), id.clone());
        self.targets.insert(id.clone(), compiled);
        id
    }

    /// Returns the caller's override, else the resolver's timeout, else the default. Records an
    /// override that changes the result.
    fn connect_timeout(&mut self, resolver: Option<&ServiceResolver>) -> GoDuration {
        let configured = match resolver {
            Some(resolver) if resolver.connect_timeout.0 > 0 => resolver.connect_timeout,
            _ => CONNECT_TIMEOUT,
        };
        let requested = self.params.request.override_connect_timeout;
        if requested.0 <= 0 || requested == configured {
            return configured;
        }

        self.record_override(&format!("timeout={requested}\n"));
        requested
    }

    /// Returns the caller's override, else the service's gateway settings. Records an override that
    /// changes the result.
    fn mesh_gateway(&mut self, defaults: Option<&ServiceDefaults>) -> Value {
        let configured = match defaults.and_then(|defaults| defaults.mesh_gateway.as_ref()) {
            None | Some(Value::Null) => Value::Object(serde_json::Map::new()),
            Some(gateway) => gateway.clone(),
        };
        let requested = self.params.request.override_mesh_gateway.mode.as_str();
        if requested.is_empty() || configured["Mode"] == requested {
            return configured;
        }

        self.record_override(&format!("gateway={requested}\n"));
        serde_json::json!({"Mode": requested})
    }

    fn record_override(&mut self, line: &str) {
        if !self.overrides.contains(line) {
            self.overrides.push_str(line);
        }
    }

    fn customization_hash(&self) -> String {
        if self.overrides.is_empty() {
            return String::new();
        }
        format!("{:08x}", fnv1a(&self.overrides))
    }

    /// Returns whether no entry applies, so that the name resolves directly to the service.
    fn is_default_chain(&self, start_node: &str) -> bool {
        let Some(resolver) = self
            .nodes
            .get(start_node)
            .and_then(|node| node.resolver.as_ref())
        else {
            return false;
        };

        // A redirect may end at another service that has no entry.
        let target = self.targets.get(&resolver.target);
        resolver.default && target.is_some_and(|target| target.service == self.params.service)
    }
}

/// The innermost of nested splits, with the header changes of them all.
fn merged(splits: &[&Split]) -> Split {
    let innermost = splits.last().copied().cloned().unwrap_or_default();
    Split {
        request_headers: in_turn(splits.iter().map(|split| &split.request_headers)),
        response_headers: in_turn(splits.iter().map(|split| &split.response_headers)),
        ..innermost
    }
}

fn in_turn<'a>(
    changes: impl Iterator<Item = &'a Option<HeaderModifiers>>,
) -> Option<HeaderModifiers> {
    let mut changes = changes.flatten();
    let first = changes.next()?.clone();
    Some(changes.fold(first, HeaderModifiers::then))
}

/// A route that matches every request.
fn catch_all_route() -> Route {
    let http = HttpMatch {
        path_prefix: "/".to_owned(),
        ..HttpMatch::default()
    };
    Route {
        matches: Some(RouteMatch { http: Some(http) }),
        destination: None,
    }
}
