//! Finds the registry rows for a DNS query. Pure.
//!
//! An instance with a critical check, of its own or of its node, is never returned.
//! `callboard_proto::dns` turns rows into records. [`InstanceCache`] caches the healthy instances
//! of a service while the registry does not change, because walking its tables costs more than the
//! rest of a response.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use callboard_cluster::acl::{Access, Secret};
use callboard_common::consul::CONSUL_SERVICE;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::dns::{
    InstanceRow as DnsInstance, Lookup, LookupResult, NodeRow, Order, RecordType, Settings,
};
use callboard_proto::{CheckStatus, Instance, InstanceId, Node, NodeName, ServiceName, ports};
use callboard_registry::prepared_query::{Asker, Fit, matching_instances, sort_near};
use callboard_registry::{InstanceRow, Registry, Resolved};
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

use super::view::RegistryView;
use crate::catalog::gateway::ingress;
use crate::datacenters::copies::{instance_for_wan, node_for_wan};

/// The maximum number of cached sets of rows.
const SETS_MAX: usize = 4096;
/// The maximum number of rows in the cache.
const ROWS_MAX: usize = 1 << 18;

/// A healthy instance.
#[derive(Debug, Clone)]
pub(super) struct HealthyInstance {
    node: Arc<Node>,
    instance: Arc<InstanceRow>,
    /// The port that the question selects.
    port: u16,
    /// Its weight, which depends on its health.
    weight: u16,
}

impl From<Fit<'_>> for HealthyInstance {
    fn from(
        Fit {
            node,
            instance,
            weight,
        }: Fit<'_>,
    ) -> Self {
        Self {
            node: node.clone(),
            instance: instance.clone(),
            port: instance.port,
            weight,
        }
    }
}

impl HealthyInstance {
    /// The instance as other datacenters reach it.
    pub(super) fn for_wan(&self) -> Self {
        let instance = Arc::new(instance_for_wan(&self.instance));
        let port = if self.port == self.instance.port {
            instance.port
        } else {
            self.port
        };
        Self {
            node: Arc::new(node_for_wan(&self.node)),
            instance,
            port,
            weight: self.weight,
        }
    }
}

/// A cache of healthy instances in one state of the registry.
pub(super) struct InstanceCache {
    view: RegistryView,
    only_passing: bool,
    sets: Cache<CacheKey, Arc<[HealthyInstance]>, ByRows>,
}

/// Weighs a set by its rows. The minimum weight bounds the number of sets.
struct ByRows;

impl Weighter<CacheKey, Arc<[HealthyInstance]>> for ByRows {
    fn weight(&self, _: &CacheKey, rows: &Arc<[HealthyInstance]>) -> u64 {
        rows.len().max(ROWS_MAX / SETS_MAX) as u64
    }
}

/// The key of a set of rows; names are in lower case.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum CacheKey {
    Service {
        service: String,
        tag: Option<String>,
    },
    Connect {
        service: String,
    },
    Query {
        query: String,
    },
    Ingress {
        service: String,
    },
}

impl InstanceCache {
    /// Starts with a state of the registry. `only_passing` also leaves out instances with status
    /// `warning`.
    pub(super) fn new(view: RegistryView, only_passing: bool) -> InstanceCache {
        InstanceCache {
            view,
            only_passing,
            sets: Cache::with_weighter(ROWS_MAX as u64, ByRows),
        }
    }

    /// Switches to another state; keeps the cache if it is the same.
    pub(super) fn update(&mut self, view: RegistryView) {
        if !Arc::ptr_eq(&self.view.registry, &view.registry)
            || !self.view.access.is_same(&view.access)
        {
            self.view = view;
            self.sets.clear();
        }
    }

    /// The present state.
    pub(super) fn view(&self) -> &RegistryView {
        &self.view
    }

    /// The healthy instances for a lookup.
    pub(super) fn healthy(&mut self, lookup: &Lookup) -> Arc<[HealthyInstance]> {
        let wanted = match lookup {
            Lookup::Service { service, tag } => CacheKey::Service {
                service: service.clone(),
                tag: tag.clone(),
            },
            Lookup::Connect { service } => CacheKey::Connect {
                service: service.clone(),
            },
            Lookup::Ingress { service } => CacheKey::Ingress {
                service: service.clone(),
            },
            Lookup::Query { query } => CacheKey::Query {
                query: query.clone(),
            },
            Lookup::Apex | Lookup::NameServers => CacheKey::Service {
                service: CONSUL_SERVICE.to_owned(),
                tag: None,
            },
            _ => return Arc::default(),
        };

        if let Some(rows) = self.sets.get(&wanted) {
            return rows.clone();
        }
        let rows = find(&self.view, &wanted, self.only_passing);
        self.sets.insert(wanted, rows.clone());
        rows
    }
}

/// Finds the healthy instances of the service or prepared query that a DNS name asks for, as far as
/// the DNS token may see them.
fn find(view: &RegistryView, wanted: &CacheKey, only_passing: bool) -> Arc<[HealthyInstance]> {
    let (service, tag) = match wanted {
        CacheKey::Service { service, tag } => (service, tag.as_deref()),
        CacheKey::Connect { service } | CacheKey::Ingress { service } => (service, None),
        CacheKey::Query { query } => return find_query(view, query),
    };

    let RegistryView {
        registry, access, ..
    } = view;
    // A name may select one of the service's ports. Instances without that port are left out.
    let (service, port) = ports::split(service);
    let Ok(name) = ServiceName::parse(service) else {
        return Arc::default();
    };
    let healthy = |(node, instance): (&Arc<Node>, &Arc<InstanceRow>)| {
        if !may_see(access, node, instance) {
            return None;
        }
        let weight = weight(registry, &node.name, instance, only_passing)?;
        Some(HealthyInstance {
            node: node.clone(),
            instance: instance.clone(),
            port: instance.port_of(port)?,
            weight,
        })
    };
    let has_tag = |instance: &Instance| {
        tag.is_none_or(|wanted| {
            instance
                .tags
                .iter()
                .any(|tag| tag.eq_ignore_ascii_case(wanted))
        })
    };

    match wanted {
        CacheKey::Connect { .. } => registry.mesh_service(&name).filter_map(healthy).collect(),
        CacheKey::Ingress { .. } => ingress(registry, service)
            .into_iter()
            .filter_map(healthy)
            .collect(),
        CacheKey::Service { .. } | CacheKey::Query { .. } => registry
            .service(&name)
            .filter(|(_, instance)| has_tag(instance))
            .filter_map(healthy)
            .collect(),
    }
}

/// The instances of a prepared query, which has its own rule for warnings and may have its own
/// token.
fn find_query(
    RegistryView {
        registry,
        access,
        acl,
        ..
    }: &RegistryView,
    query: &str,
) -> Arc<[HealthyInstance]> {
    let Ok(Some(Resolved { query, .. })) = registry.resolve_query(query) else {
        return Arc::default();
    };

    let captured = match acl {
        Some(acl) if !query.token.0.is_empty() => {
            match acl.access(registry, Some(&Secret::new(&query.token.0))) {
                Ok(access) => Some(access),
                // The query's token does not exist any more, so it may see nothing.
                Err(_) => return Arc::default(),
            }
        }
        _ => None,
    };
    let access = captured.as_ref().unwrap_or(access);

    let found = matching_instances(registry, &query.service)
        .into_iter()
        .filter(|fit| may_see(access, fit.node, fit.instance));
    found.map(HealthyInstance::from).collect()
}

/// Whether the query may see an instance and its node.
fn may_see(access: &Access, node: &Node, instance: &Instance) -> bool {
    may_see_node(access, node)
        && access.may(Resource::Service, instance.service.as_str(), Level::Read)
}

fn may_see_node(access: &Access, node: &Node) -> bool {
    access.may(Resource::Node, node.name.as_str(), Level::Read)
}

/// The weight of an instance; `None` if it is not healthy.
fn weight(
    registry: &Registry,
    node: &NodeName,
    instance: &Instance,
    only_passing: bool,
) -> Option<u16> {
    let of_node = registry.checks_of(node, &InstanceId::none());
    let of_instance = registry.checks_of(node, &instance.id);
    let worst = of_node
        .chain(of_instance)
        .map(|check| check.status)
        .max()
        .unwrap_or(CheckStatus::Passing);
    match worst {
        CheckStatus::Passing => Some(instance.weights.passing),
        CheckStatus::Warning if only_passing => None,
        CheckStatus::Warning => Some(instance.weights.warning),
        CheckStatus::Critical => None,
    }
}

/// Finds the nodes, instances or addresses from which the response to a DNS lookup is built.
/// `healthy` is the result of [`InstanceCache::healthy`] for that lookup.
pub(super) fn find_rows<'a>(
    RegistryView {
        registry, access, ..
    }: &'a RegistryView,
    settings: &Settings,
    lookup: &Lookup,
    record_type: RecordType,
    healthy: &'a [HealthyInstance],
    asker: Asker<'_>,
    rng: &mut fastrand::Rng,
) -> LookupResult<'a> {
    // An address that is tagged with the requested family takes the place of the main one.
    let tag = match record_type {
        RecordType::A => Some("lan_ipv4"),
        RecordType::Aaaa => Some("lan_ipv6"),
        _ => None,
    };
    let instance_row = |row| instance_row(row, tag);

    match lookup {
        Lookup::Apex | Lookup::NameServers => LookupResult::Servers(servers(healthy, tag)),
        Lookup::Node { name } => {
            let node = NodeName::parse(name)
                .ok()
                .and_then(|name| registry.node(&name));
            let node = node.filter(|node| may_see_node(access, node));
            node.map_or(LookupResult::Nothing, |node| {
                LookupResult::Node(node_row(node, tag))
            })
        }
        Lookup::Service { service, .. }
        | Lookup::Connect { service }
        | Lookup::Ingress { service } => LookupResult::Instances {
            rows: healthy.iter().map(instance_row).collect(),
            order: Order::Shuffled,
            ttl: settings.service_ttl.of(ports::split(service).0),
        },
        Lookup::Query { query } => match registry.resolve_query(query) {
            Ok(Some(Resolved { query, .. })) => {
                // A query with `Near` is sorted by distance. The rows are shuffled first, so that
                // instances at equal distance share the load.
                let mut rows: Vec<&HealthyInstance> = healthy.iter().collect();
                let near = asker.near(registry, &query.service.near);
                if let Some(near) = &near {
                    rng.shuffle(&mut rows);
                    sort_near(registry, near, &mut rows, |row| &row.node.name);
                }

                LookupResult::Instances {
                    rows: rows.into_iter().map(instance_row).collect(),
                    order: if near.is_some() {
                        Order::Given
                    } else {
                        Order::Shuffled
                    },
                    ttl: query
                        .dns_ttl()
                        .unwrap_or_else(|| settings.service_ttl.of(&query.service.service)),
                }
            }
            Ok(None) | Err(_) => LookupResult::Nothing,
        },
        Lookup::Reverse(address) => names(registry, access, *address),
        Lookup::Virtual { service } => virtual_address(registry, access, service)
            .map_or(LookupResult::Nothing, LookupResult::Address),
        // The name itself contains the address.
        Lookup::Address(_) => LookupResult::Nothing,
        Lookup::ForeignDatacenter { .. } | Lookup::Unknown | Lookup::OutsideDomain => {
            LookupResult::Nothing
        }
    }
}

/// The virtual address of a service in the mesh, if the query may see the service.
fn virtual_address(registry: &Registry, access: &Access, service: &str) -> Option<IpAddr> {
    let name = ServiceName::parse(service).ok()?;
    let is_visible = access.allows(Resource::Service, name.as_str(), Level::Read);
    registry
        .virtual_address(&name)
        .filter(|_| is_visible)
        .map(IpAddr::from)
}

pub(super) fn node_row<'a>(node: &'a Node, tag: Option<&str>) -> NodeRow<'a> {
    let tagged = tag
        .and_then(|tag| node.tagged_addresses.get(tag))
        .filter(|address| !address.is_empty());
    NodeRow {
        name: node.name.as_str(),
        address: tagged.unwrap_or(&node.address),
        meta: &node.meta,
    }
}

fn instance_row<'a>(row: &'a HealthyInstance, tag: Option<&str>) -> DnsInstance<'a> {
    let tagged = tag.and_then(|tag| row.instance.tagged_addresses.get(tag));
    DnsInstance {
        node: node_row(&row.node, tag),
        address: tagged.map_or(&*row.instance.address, |tagged| &tagged.address),
        port: row.port,
        weight: row.weight,
    }
}

/// The nodes of the control nodes, each once; the rows are sorted by node.
fn servers<'a>(healthy: &'a [HealthyInstance], tag: Option<&str>) -> Vec<NodeRow<'a>> {
    healthy
        .chunk_by(|one, two| one.node.name == two.node.name)
        .map(|rows| node_row(&rows[0].node, tag))
        .collect()
}

/// The answer to a reverse lookup: the nodes at an address or, if there are none, the services.
fn names<'a>(registry: &'a Registry, access: &Access, address: IpAddr) -> LookupResult<'a> {
    let nodes = registry.nodes_at(address);
    let nodes = nodes.filter(|node| may_see_node(access, node));
    let nodes: Vec<&str> = nodes.map(|node| node.name.as_str()).collect();

    let mut services = BTreeSet::new();
    if nodes.is_empty() {
        let instances = registry.instances_at(address);
        let visible = instances.filter(|(node, instance)| may_see(access, node, instance));
        services.extend(visible.map(|(_, instance)| instance.service.folded()));
    }

    let rows = services.iter().filter_map(|it| registry.service_row(it));
    let services = rows.map(|row| row.name.as_str()).collect();
    LookupResult::Names { nodes, services }
}
