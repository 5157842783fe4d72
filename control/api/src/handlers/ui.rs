//! `/v1/internal/ui/…`: summaries for web consoles, and the lists of peers and shared services,
//! which are always empty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use callboard_cluster::acl::Access;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::catalog::NodeService;
use callboard_proto::api::health::HealthCheck;
use callboard_proto::api::query::ReadOptions;
use callboard_proto::text::Text;
use callboard_proto::{CheckStatus, Instance, InstanceId, Node, ServiceName};
use callboard_registry::{CheckRow, InstanceRow, Registry, Topic};
use serde_json::{Value, json};

use crate::query::{Answer, Query};
use crate::read::row_filter::{can_read_check, can_read_instance, can_read_node, node_name};
use crate::request::call::Call;
use crate::response::reply::Failure;
use crate::route::schema::{self, *};
use crate::route::{Route, query};

pub(crate) const ROUTES: &[Route] = &[
    query(
        "/v1/internal/ui/nodes",
        "List nodes with their instances and checks",
        nodes,
    )
    .with(&[READ, WITH_ID])
    .returns(Body::Objects(NODE)),
    query(
        "/v1/internal/ui/node/{node}",
        "Read a node with its instances and checks",
        node,
    )
    .with(&[READ])
    .returns(Body::Object(NODE)),
    query(
        "/v1/internal/ui/services",
        "List services with the number of checks by status",
        all_services,
    )
    .with(&[READ])
    .returns(Body::Objects(SERVICE)),
    query(
        "/v1/internal/ui/catalog-overview",
        "Count nodes, services and checks by status",
        |_, _| Ok(Query::json(catalog(), overview)),
    )
    .with(&[READ])
    .returns(Body::Object(OVERVIEW)),
    query(
        "/v1/internal/ui/exported-services",
        "List the services exported to peers; always empty",
        none,
    )
    .with(&[READ])
    .returns(NOTHING),
    query(
        "/v1/exported-services",
        "List the services exported to peers; always empty",
        none,
    )
    .with(&[READ])
    .returns(NOTHING),
    query(
        "/v1/imported-services",
        "List the services imported from peers; always empty",
        none,
    )
    .with(&[READ])
    .returns(NOTHING),
    query("/v1/peerings", "List peers; always empty", none)
        .with(&[READ])
        .returns(NOTHING),
];

const WITH_ID: &[Parameter] = &[parameter(
    "id",
    "Only the nodes that have an instance or a check with this id",
    schema::Value::Text,
)];

const NODE: &[Member] = &[
    ("ID", Kind::Text),
    ("Node", Kind::Text),
    ("Address", Kind::Text),
    ("TaggedAddresses", Kind::Object),
    ("Meta", Kind::Object),
    ("Services", Kind::List),
    ("Checks", Kind::List),
];

const SERVICE: &[Member] = &[
    ("Name", Kind::Text),
    ("Datacenter", Kind::Text),
    ("Tags", Kind::List),
    ("Nodes", Kind::List),
    ("ExternalSources", Kind::List),
    ("InstanceCount", Kind::Number),
    ("ChecksPassing", Kind::Number),
    ("ChecksWarning", Kind::Number),
    ("ChecksCritical", Kind::Number),
];

const OVERVIEW: &[Member] = &[
    ("Nodes", Kind::List),
    ("Services", Kind::List),
    ("Checks", Kind::List),
];

/// A list that never changes, because there are no peers. Clients wait on it as on any other.
fn none(_: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    Ok(Query::json(Vec::new(), |_, _| json!([])).needs(Resource::Peering, "", Level::Read))
}

fn catalog() -> Vec<Topic> {
    vec![Topic::Nodes, Topic::Services, Topic::Checks]
}

fn nodes(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let id = call.params.get("id").map(str::to_owned);
    Ok(Query::json(catalog(), move |registry, access| {
        let is_wanted = |node: &Node| {
            id.as_ref()
                .is_none_or(|id| has_id(registry, access, node, id))
        };
        registry
            .nodes()
            .filter(|node| is_wanted(node) && can_read_node(access, node))
            .map(|node| show_node(registry, access, node))
            .collect::<Vec<_>>()
    }))
}

/// Whether a node has an instance or a check with this id that the caller may read.
fn has_id(registry: &Registry, access: &Access, node: &Node, id: &str) -> bool {
    let instance = registry.instance(&node.name, id);
    let check = registry.check(&node.name, id);
    instance.is_some_and(|instance| can_read_instance(access, node, instance))
        || check.is_some_and(|check| can_read_check(access, check))
}

fn node(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let name = node_name(call.argument("Missing node name")?)?;
    let rows = Topic::Node(name.folded());
    let find = move |registry: &Registry, access: &Access| {
        registry
            .node(&name)
            .filter(|node| can_read_node(access, node))
            .map(|node| show_node(registry, access, node))
    };
    let query = Query::one(catalog(), find, || Answer::Absent);
    let awaited = rows.clone();
    Ok(query
        .woken_by(move |_| vec![awaited.clone()])
        .large_if(move |registry| registry.is_large(&rows)))
}

fn all_services(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let datacenter = call.api.datacenter().clone();
    Ok(Query::json(catalog(), move |registry, access| {
        services(registry, access, &datacenter)
    }))
}

fn show_node(registry: &Registry, access: &Access, node: &Node) -> Value {
    let instances = registry
        .instances_on(&node.name)
        .filter(|instance| can_read_instance(access, node, instance));
    let services: Vec<NodeService> = instances
        .map(|instance| NodeService::of(instance))
        .collect();
    let checks = registry
        .checks_on(&node.name)
        .filter(|check| can_read_check(access, check));
    let checks: Vec<HealthCheck> = checks.map(|check| HealthCheck::of(check)).collect();
    json!({
        "ID": node.id,
        "Node": node.name,
        "Address": node.address,
        "TaggedAddresses": node.tagged_addresses,
        "Meta": node.meta,
        "Services": services,
        "Checks": checks,
    })
}

/// The number of checks by status, or of objects by the worst status of their checks.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    passing: usize,
    warning: usize,
    critical: usize,
}

impl Counts {
    fn add(&mut self, status: CheckStatus) {
        match status {
            CheckStatus::Passing => self.passing += 1,
            CheckStatus::Warning => self.warning += 1,
            CheckStatus::Critical => self.critical += 1,
        }
    }

    fn show(self, name: Option<&str>) -> Value {
        let total = self.passing + self.warning + self.critical;
        let mut shown = json!({
            "Total": total,
            "Passing": self.passing,
            "Warning": self.warning,
            "Critical": self.critical,
        });
        if let Some(name) = name {
            shown["Name"] = name.into();
        }
        shown
    }
}

/// The checks that an instance depends on.
fn checks_of<'a>(
    registry: &'a Registry,
    node: &Node,
    instance: &Instance,
) -> impl Iterator<Item = &'a Arc<CheckRow>> + use<'a> {
    registry
        .checks_of(&node.name, &InstanceId::none())
        .chain(registry.checks_of(&node.name, &instance.id))
}

fn services(registry: &Registry, access: &Access, datacenter: &Text) -> Vec<Value> {
    let rows = registry.services();
    rows.filter_map(|row| {
        service_summary(
            registry,
            access,
            datacenter,
            &row.name,
            registry.members(row),
        )
    })
    .collect()
}

/// Sums up the instances (`members`) of a service and their checks for the UI. Only those that the
/// caller may read count; `None` if there is none.
fn service_summary<'a>(
    registry: &'a Registry,
    access: &Access,
    datacenter: &Text,
    name: &ServiceName,
    members: impl Iterator<Item = (&'a Arc<Node>, &'a Arc<InstanceRow>)>,
) -> Option<Value> {
    let is_readable = |(node, instance): &(&Arc<Node>, &Arc<InstanceRow>)| {
        can_read_instance(access, node, instance)
    };

    let mut counts = Counts::default();
    let mut instances = 0;
    let mut kind = Text::default();
    let mut tags = BTreeSet::new();
    let mut nodes = BTreeSet::new();
    let mut sources = BTreeSet::new();
    for (node, instance) in members.filter(is_readable) {
        instances += 1;
        kind = instance.kind.clone();
        tags.extend(instance.tags.iter().cloned());
        nodes.insert(node.name.as_str());
        sources.extend(instance.meta.get("external-source").cloned());
        for check in checks_of(registry, node, instance) {
            counts.add(check.status);
        }
    }

    // Proxies and gateways are instances of other services.
    let mut has_proxy = false;
    let mut has_gateway = false;
    for (_, instance) in registry.mesh_service(name).filter(is_readable) {
        has_proxy |= &*instance.kind == "connect-proxy";
        has_gateway |= instance.kind.ends_with("-gateway");
    }

    let mut shown = json!({
        "Name": name,
        "Datacenter": datacenter,
        "Tags": tags,
        "Nodes": nodes,
        "ExternalSources": sources,
        "InstanceCount": instances,
        "ChecksPassing": counts.passing,
        "ChecksWarning": counts.warning,
        "ChecksCritical": counts.critical,
        "GatewayConfig": {},
        "TransparentProxy": false,
        "ConnectedWithGateway": has_gateway,
        "ConnectedWithProxy": has_proxy,
    });
    if !kind.is_empty() {
        shown["Kind"] = (*kind).into();
    }
    (instances > 0).then_some(shown)
}

/// Counts nodes and the instances of each service by their worst check, and checks by their name.
fn overview(registry: &Registry, access: &Access) -> Value {
    let worst = |statuses: &mut dyn Iterator<Item = CheckStatus>| {
        statuses.max().unwrap_or(CheckStatus::Passing)
    };

    let mut nodes = Counts::default();
    for node in registry.nodes().filter(|node| can_read_node(access, node)) {
        let checks = registry.checks_of(&node.name, &InstanceId::none());
        nodes.add(worst(&mut checks.map(|check| check.status)));
    }

    let mut services: BTreeMap<&str, Counts> = BTreeMap::new();
    for row in registry.services() {
        for (node, instance) in registry
            .members(row)
            .filter(|(node, instance)| can_read_instance(access, node, instance))
        {
            let status = worst(&mut checks_of(registry, node, instance).map(|check| check.status));
            services.entry(row.name.as_str()).or_default().add(status);
        }
    }

    let mut checks: BTreeMap<&str, Counts> = BTreeMap::new();
    for check in registry
        .checks()
        .filter(|check| can_read_check(access, check))
    {
        checks.entry(&check.name).or_default().add(check.status);
    }

    let list = |counts: BTreeMap<&str, Counts>| -> Vec<Value> {
        counts
            .into_iter()
            .map(|(name, counts)| counts.show(Some(name)))
            .collect()
    };
    json!({"Nodes": [nodes.show(None)], "Services": list(services), "Checks": list(checks)})
}
