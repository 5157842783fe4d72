//! Compiles config entries to the discovery chain of a service, which callers follow.
//!
//! A call starts at the service's router, continues to a splitter and ends at a resolver. Each may
//! refer to another service, whose splitter and resolver then apply. Redirects are followed, nested
//! splitters are flattened, and unreachable nodes are removed. Used by the HTTP API; `chain` has
//! checked the entries when they were written.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::chain::{self, Entries};
use super::discovery_chain::{
    Chain, ChainRequest, FailoverNode, Node, NodeType, ResolverNode, RouteNode, SplitNode, Target,
};
use super::rules::InvalidEntry;
use super::{
    ConfigEntry, EntryKind, FailoverTarget, HttpMatch, Route, RouteMatch, ServiceDefaults,
    ServiceResolver, ServiceRouter, ServiceSplitter,
};
use crate::config_entry::spill;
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

/// The former name of [`CompileRequest`].
#[deprecated(since = "0.7.0", note = "renamed to `CompileRequest`")]
pub type Asked<'a> = CompileRequest<'a>;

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

    let mut compiler = Compiler {
        entries,
        params,
        is_http: chain::is_http(protocol),
        nodes: BTreeMap::new(),
        targets: BTreeMap::new(),
        overrides: String::new(),
        splitters_in_progress: BTreeSet::new(),
    };
    // Overrides that change the chain are recorded, because `customization_hash` is their hash.
    if protocol != configured_protocol {
        compiler.record_override(&format!("protocol={protocol}\n"));
    }

    // Adding the start node adds the whole graph. Flattening then merges nested splitters into the
    // outer ones, which can leave the nested ones unreachable.
    let start_node = compiler.add_start_node()?;
    compiler.flatten_splitters()?;
    remove_unreachable(&start_node, &mut compiler.nodes, &mut compiler.targets);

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

/// Identifies a target: a subset of a service in a datacenter. An empty subset stands for none.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct TargetRef {
    service: String,
    subset: String,
    datacenter: String,
}

impl TargetRef {
    /// The key in [`Chain::targets`].
    fn id(&self) -> String {
        let subset = self.subset_label();
        format!(
            "{subset}{}.default.default.{}",
            self.service, self.datacenter
        )
    }

    /// The subset with a dot, as it begins ids and names; empty without a subset.
    fn subset_label(&self) -> String {
        if self.subset.is_empty() {
            String::new()
        } else {
            format!("{}.", self.subset)
        }
    }

    /// Applies the redirect of the service's resolver once or, if that changes nothing, the
    /// resolver's default subset.
    fn resolved_by(&self, resolver: &ServiceResolver) -> TargetRef {
        let mut next = self.clone();
        if let Some(redirect) = &resolver.redirect {
            if !redirect.service.is_empty() && redirect.service != next.service {
                next.service.clone_from(&redirect.service);
                // A subset belongs to the service that defines it.
                next.subset.clear();
            }
            if !redirect.service_subset.is_empty() {
                next.subset.clone_from(&redirect.service_subset);
            }
            if !redirect.datacenter.is_empty() {
                next.datacenter.clone_from(&redirect.datacenter);
            }
        }

        if next == *self && next.subset.is_empty() {
            next.subset.clone_from(&resolver.default_subset);
        }
        next
    }

    /// Completes a failover target of this one: its empty fields mean "the same".
    fn failover_to(&self, failover: &FailoverTarget) -> TargetRef {
        let service = non_empty_or(&failover.service, &self.service);
        // Another service has its own subsets.
        let subset = if service == self.service {
            non_empty_or(&failover.service_subset, &self.subset)
        } else {
            &failover.service_subset
        };

        TargetRef {
            service: service.to_owned(),
            subset: subset.to_owned(),
            datacenter: non_empty_or(&failover.datacenter, &self.datacenter).to_owned(),
        }
    }
}

/// A chain under construction. The methods that add a node return its key in `nodes`.
struct Compiler<'a> {
    entries: &'a dyn Entries,
    params: CompileRequest<'a>,
    /// Routers and splitters apply to HTTP only.
    is_http: bool,
    nodes: BTreeMap<String, Node>,
    targets: BTreeMap<String, Target>,
    /// The caller's overrides that changed something, one a line.
    overrides: String,
    /// The keys of the splitters being compiled, to detect cycles.
    splitters_in_progress: BTreeSet<String>,
}

impl<'a> Compiler<'a> {
    fn router_of(&self, service: &str) -> Option<&'a ServiceRouter> {
        match self.entries.entry(EntryKind::ServiceRouter, service) {
            Some(ConfigEntry::Router(router)) if self.is_http => Some(router),
            _ => None,
        }
    }

    fn splitter_of(&self, service: &str) -> Option<&'a ServiceSplitter> {
        match self.entries.entry(EntryKind::ServiceSplitter, service) {
            Some(ConfigEntry::Splitter(splitter)) if self.is_http => Some(splitter),
            _ => None,
        }
    }

    fn resolver_of(&self, service: &str) -> Option<&'a ServiceResolver> {
        match self.entries.entry(EntryKind::ServiceResolver, service) {
            Some(ConfigEntry::Resolver(resolver)) => Some(resolver),
            _ => None,
        }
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
        let Some(router) = self.router_of(service) else {
            return self.add_splitter_or_resolver(service);
        };

        let mut routes = Vec::with_capacity(router.routes.len() + 1);
        for route in &router.routes {
            let (destination, subset) = match &route.destination {
                Some(to) => (non_empty_or(&to.service, service), &*to.service_subset),
                None => (service, ""),
            };
            // As in Consul, a route that names a subset bypasses the splitter of its destination.
            let next_node = if subset.is_empty() {
                self.add_splitter_or_resolver(destination)?
            } else {
                self.add_resolver(destination, subset)?
            };
            routes.push(RouteNode {
                definition: route.clone(),
                next_node,
            });
        }

        // An implicit last route sends the calls that match no other route to the service itself.
        let next_node = self.add_splitter_or_resolver(service)?;
        routes.push(RouteNode {
            definition: catch_all_route(),
            next_node,
        });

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

    /// Adds the part of the discovery chain for calls to `service` that name no subset, and returns
    /// the key of its first node. That node is the service's splitter, else its resolver.
    fn add_splitter_or_resolver(&mut self, service: &str) -> Result<String, InvalidEntry> {
        let Some(splitter) = self.splitter_of(service) else {
            return self.add_resolver(service, "");
        };

        // Consul's format is `<service>.<namespace>.<partition>`.
        let name = format!("{service}.default.default");
        let key = format!("splitter:{name}");
        // The recursion has returned to a splitter that it has not finished, so there is a cycle.
        if self.splitters_in_progress.contains(&key) {
            return Err(InvalidEntry(format!(
                "discovery chain {:?} goes in a circle, by way of the splitter of {service:?}",
                self.params.service
            )));
        }
        // Several routes or splits may lead to the same splitter.
        if self.nodes.contains_key(&key) {
            return Ok(key);
        }

        self.splitters_in_progress.insert(key.clone());
        let mut splits = Vec::with_capacity(splitter.splits.len());
        for split in &splitter.splits {
            // A split to a subset, or to this service itself, leads directly to a resolver. Any
            // other split continues at the splitter of its destination, if there is one.
            let destination = non_empty_or(&split.service, service);
            let next_node = if split.service_subset.is_empty() && destination != service {
                self.add_splitter_or_resolver(destination)?
            } else {
                self.add_resolver(destination, &split.service_subset)?
            };
            splits.push(SplitNode {
                definition: split.clone(),
                weight: split.weight,
                next_node,
            });
        }
        self.splitters_in_progress.remove(&key);

        self.add_node(Node {
            kind: NodeType::Splitter,
            name,
            routes: Vec::new(),
            splits,
            resolver: None,
            load_balancer: None,
        })
    }

    /// Follows redirects and applies the default subset. Returns the final target, and the resolver
    /// entry of its service.
    fn follow_redirects(
        &self,
        mut target: TargetRef,
    ) -> Result<(TargetRef, Option<&'a ServiceResolver>), InvalidEntry> {
        let mut visited = BTreeSet::from([target.clone()]);
        while let Some(resolver) = self.resolver_of(&target.service) {
            let next = target.resolved_by(resolver);
            if next == target {
                return Ok((target, Some(resolver)));
            }

            if !visited.insert(next.clone()) {
                return Err(InvalidEntry(format!(
                    "discovery chain {:?} is redirected in a circle, by way of service {:?}",
                    self.params.service, next.service
                )));
            }
            target = next;
        }
        Ok((target, None))
    }

    /// Adds a resolver node, the last step of a discovery chain, and returns its key. The node
    /// names the target (service, subset and datacenter) that finally gets the calls for `service`,
    /// and its failover targets. An empty `subset` means the default subset.
    fn add_resolver(&mut self, service: &str, subset: &str) -> Result<String, InvalidEntry> {
        // `resolver` is the `service-resolver` entry of the final target's service, if it has one.
        let (target, resolver) = self.follow_redirects(TargetRef {
            service: service.to_owned(),
            subset: subset.to_owned(),
            datacenter: self.params.datacenter.to_owned(),
        })?;

        // Several routes or splits may lead to the same resolver.
        let id = target.id();
        let key = format!("resolver:{id}");
        if self.nodes.contains_key(&key) {
            return Ok(key);
        }

        // A chain lists its targets apart from its nodes. Both have the timeout for connections.
        let connect_timeout = self.add_target(&target, resolver)?;
        self.add_node(Node {
            kind: NodeType::Resolver,
            name: id.clone(),
            routes: Vec::new(),
            splits: Vec::new(),
            resolver: Some(ResolverNode {
                // Consul marks a node as default if no config entry defines it.
                default: resolver.is_none(),
                connect_timeout,
                request_timeout: resolver
                    .map(|resolver| resolver.request_timeout)
                    .unwrap_or_default(),
                target: id,
                failover: None,
            }),
            load_balancer: resolver.and_then(|resolver| resolver.load_balancer.clone()),
        })?;

        // The failover is filled in afterwards, so a chain with too many nodes fails before any
        // further target is followed.
        if let Some(resolver) = resolver {
            let failover = self.add_failover_targets(&target, resolver)?;
            if let Some(node) = self.nodes.get_mut(&key)
                && let Some(resolver_node) = &mut node.resolver
            {
                resolver_node.failover = failover;
            }
        }
        Ok(key)
    }

    /// Adds the failover targets of `primary`, and returns their list; `None` if it has none.
    ///
    /// They get no nodes, so a failover target has no failover of its own.
    fn add_failover_targets(
        &mut self,
        primary: &TargetRef,
        resolver: &ServiceResolver,
    ) -> Result<Option<FailoverNode>, InvalidEntry> {
        let primary_id = primary.id();
        let mut targets: Vec<String> = Vec::new();
        for failover in spill::failover(resolver, &primary.subset, self.params.datacenter) {
            let (target, target_resolver) =
                self.follow_redirects(primary.failover_to(&failover))?;
            let id = target.id();
            // A target is not its own failover.
            if id == primary_id || targets.contains(&id) {
                continue;
            }

            if !self.targets.contains_key(&id) {
                self.add_target(&target, target_resolver)?;
            }
            targets.push(id);
        }
        if targets.is_empty() {
            return Ok(None);
        }

        let entry = match resolver.failover.get(&primary.subset) {
            Some(entry) if !primary.subset.is_empty() => Some(entry),
            _ => resolver.failover.get("*"),
        };
        let policy = entry.and_then(|entry| entry.policy.clone());
        Ok(Some(FailoverNode { targets, policy }))
    }

    /// Adds a target to the discovery chain: a subset of a service in a datacenter, with the
    /// settings that a proxy needs to connect to it. Returns the connect timeout, which the
    /// target's resolver node repeats.
    ///
    /// `target` is the result of following all redirects. `resolver` is the `service-resolver`
    /// entry of its service, if there is one.
    fn add_target(
        &mut self,
        target: &TargetRef,
        resolver: Option<&ServiceResolver>,
    ) -> Result<GoDuration, InvalidEntry> {
        let subset = resolver.and_then(|resolver| resolver.subsets.get(&target.subset));
        if subset.is_none() && !target.subset.is_empty() {
            return Err(InvalidEntry(format!(
                "service {:?} does not have a subset named {:?}",
                target.service, target.subset
            )));
        }

        let defaults = match self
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
        let name = format!(
            "{}{}.default.{}.internal.{}",
            target.subset_label(),
            target.service,
            target.datacenter,
            self.params.trust_domain
        );
        let external_sni = defaults.map_or("", |defaults| &defaults.external_sni);

        let compiled = Target {
            id: target.id(),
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
        self.targets.insert(target.id(), compiled);
        Ok(connect_timeout)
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

    /// Replaces each split that leads to another splitter by that splitter's splits.
    fn flatten_splitters(&mut self) -> Result<(), InvalidEntry> {
        let splitter_keys: Vec<String> = self
            .nodes
            .keys()
            .filter(|key| key.starts_with("splitter:"))
            .cloned()
            .collect();

        for key in splitter_keys {
            // Splitters form no cycle, so this terminates.
            while let Some(splits) = self.flatten_one_level(&key) {
                // Splitters that share their destinations double the splits with each level.
                if splits.len() > NODES_MAX {
                    return Err(InvalidEntry(format!(
                        "discovery chain {:?} has more than {NODES_MAX} nested splits",
                        self.params.service
                    )));
                }
                if let Some(node) = self.nodes.get_mut(&key) {
                    node.splits = splits;
                }
            }
        }
        Ok(())
    }

    /// Returns the splits of a node with one level of nested splitters expanded; `None` if no split
    /// leads to a splitter.
    fn flatten_one_level(&self, key: &str) -> Option<Vec<SplitNode>> {
        let splits = &self.nodes.get(key)?.splits;
        let has_nested = splits
            .iter()
            .any(|split| split.next_node.starts_with("splitter:"));
        if !has_nested {
            return None;
        }

        let mut flat = Vec::new();
        for outer in splits {
            match self.nodes.get(&outer.next_node) {
                Some(next) if next.kind == NodeType::Splitter => {
                    flat.extend(next.splits.iter().map(|inner| SplitNode {
                        definition: inner.definition.clone(),
                        // Both weights are percentages. The result is rounded to steps of 0.01.
                        weight: (outer.weight * inner.weight).round() / 100.0,
                        next_node: inner.next_node.clone(),
                    }));
                }
                _ => flat.push(outer.clone()),
            }
        }
        Some(flat)
    }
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

/// Removes nodes and targets that no call can reach.
fn remove_unreachable(
    start: &str,
    nodes: &mut BTreeMap<String, Node>,
    targets: &mut BTreeMap<String, Target>,
) {
    let mut reachable_nodes = BTreeSet::new();
    let mut reachable_targets = BTreeSet::new();
    let mut pending = vec![start.to_owned()];
    while let Some(key) = pending.pop() {
        let Some(node) = nodes.get(&key) else {
            continue;
        };
        if !reachable_nodes.insert(key) {
            continue;
        }

        pending.extend(node.routes.iter().map(|route| route.next_node.clone()));
        pending.extend(node.splits.iter().map(|split| split.next_node.clone()));
        if let Some(resolver) = &node.resolver {
            reachable_targets.insert(resolver.target.clone());
            if let Some(failover) = &resolver.failover {
                reachable_targets.extend(failover.targets.iter().cloned());
            }
        }
    }

    nodes.retain(|key, _| reachable_nodes.contains(key));
    targets.retain(|id, _| reachable_targets.contains(id));
}
