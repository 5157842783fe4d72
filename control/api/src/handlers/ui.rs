//! `/v1/internal/ui/…`: summaries for web consoles, and the lists of peers and shared services, which are always empty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use callboard_cluster::acl::{Access, Denial};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::catalog::NodeService;
use callboard_proto::api::health::HealthCheck;
use callboard_proto::text::Text;
use callboard_proto::{Check, CheckStatus, Index, Instance, InstanceId, Node, NodeName};
use callboard_registry::{Registry, Topic};
use serde_json::{Value, json};

use crate::blocking_query::read;
use crate::question::{Answer, BlockingQuery, StreamedQuery};
use crate::reply::{Failure, Response, encode};
use crate::request::Call;
use crate::route::{Route, get};
use crate::route_schema::*;
use crate::row_filter::{can_read_check, can_read_instance, can_read_node, node_name};

pub(crate) const ROUTES: &[Route] = &[
    Route {
        path: "/v1/internal/ui/nodes",
        operations: &[get("List nodes with their instances and checks", |call| Box::pin(ask(call, What::Nodes)))
            .with(&[READ])
            .returns(Body::Objects(NODE))],
    },
    Route {
        path: "/v1/internal/ui/node/",
        operations: &[get("Read a node with its instances and checks", |call| Box::pin(node(call)))
            .of("node")
            .with(&[READ])
            .returns(Body::Object(NODE))],
    },
    Route {
        path: "/v1/internal/ui/services",
        operations: &[get("List services with the number of checks by status", |call| {
            Box::pin(ask(call, What::Services))
        })
        .with(&[READ])
        .returns(Body::Objects(SERVICE))],
    },
    Route {
        path: "/v1/internal/ui/catalog-overview",
        operations: &[get("Count nodes, services and checks by status", |call| Box::pin(ask(call, What::Overview)))
            .with(&[READ])
            .returns(Body::Object(OVERVIEW))],
    },
    Route {
        path: "/v1/internal/ui/exported-services",
        operations: &[get("List the services exported to peers; always empty", |call| Box::pin(none(call)))
            .with(&[READ])
            .returns(NOTHING)],
    },
    Route {
        path: "/v1/exported-services",
        operations: &[get("List the services exported to peers; always empty", |call| Box::pin(none(call)))
            .with(&[READ])
            .returns(NOTHING)],
    },
    Route {
        path: "/v1/imported-services",
        operations: &[get("List the services imported from peers; always empty", |call| Box::pin(none(call)))
            .with(&[READ])
            .returns(NOTHING)],
    },
    Route {
        path: "/v1/peerings",
        operations: &[get("List peers; always empty", |call| Box::pin(none(call))).with(&[READ]).returns(NOTHING)],
    },
];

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

const OVERVIEW: &[Member] = &[("Nodes", Kind::List), ("Services", Kind::List), ("Checks", Kind::List)];

/// A list that never changes, because there are no peers. Clients wait on it as on any other.
#[derive(Clone)]
struct Peers {
    pretty: bool,
}

async fn none(call: &Call<'_>) -> Result<Response, Failure> {
    read(call, &call.read_options()?, &Peers { pretty: call.pretty() }).await
}

impl BlockingQuery for Peers {
    fn topics(&self) -> Vec<Topic> {
        Vec::new()
    }

    fn index(&self, _registry: &Registry) -> Index {
        Index::ZERO
    }

    fn permit(&self, access: &Access) -> Result<(), Denial> {
        access.permit(Resource::Peering, "", Level::Read)
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, _registry: &Registry, _access: &Access) -> Answer {
        Answer::Json(encode::<[Value]>(&[], self.pretty))
    }
}

#[derive(Clone)]
enum What {
    Nodes,
    Node(NodeName),
    Services,
    Overview,
}

#[derive(Clone)]
struct Dump {
    what: What,
    datacenter: Text,
    pretty: bool,
}

async fn ask(call: &Call<'_>, what: What) -> Result<Response, Failure> {
    let question = Dump { what, datacenter: call.api.datacenter().clone(), pretty: call.pretty() };
    read(call, &call.read_options()?, &question).await
}

async fn node(call: &Call<'_>) -> Result<Response, Failure> {
    let name = node_name(call.argument("Missing node name")?)?;
    ask(call, What::Node(name)).await
}

impl BlockingQuery for Dump {
    fn topics(&self) -> Vec<Topic> {
        vec![Topic::Nodes, Topic::Services, Topic::Checks]
    }

    fn index(&self, registry: &Registry) -> Index {
        registry.nodes_index().max(registry.services_index()).max(registry.checks_index())
    }

    fn is_absent(&self, registry: &Registry) -> bool {
        matches!(&self.what, What::Node(name) if registry.node(name).is_none())
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let seen = |node: &&Arc<Node>| can_read_node(access, node);
        let body = match &self.what {
            What::Nodes => {
                let nodes: Vec<Value> =
                    registry.nodes().filter(seen).map(|node| show_node(registry, access, node)).collect();
                encode(&nodes, self.pretty)
            }
            What::Node(name) => match registry.node(name).filter(seen) {
                Some(node) => encode(&show_node(registry, access, node), self.pretty),
                None => return Answer::Absent,
            },
            What::Services => encode(&services(registry, access, &self.datacenter), self.pretty),
            What::Overview => encode(&overview(registry, access), self.pretty),
        };
        Answer::Json(body)
    }
}

fn show_node(registry: &Registry, access: &Access, node: &Node) -> Value {
    let instances = registry.instances_on(&node.name).filter(|instance| can_read_instance(access, node, instance));
    let services: Vec<NodeService> = instances.map(|instance| NodeService::of(instance)).collect();
    let checks = registry.checks_on(&node.name).filter(|check| can_read_check(access, check));
    let checks: Vec<HealthCheck> = checks.map(|check| HealthCheck::of(check)).collect();
    json!({
        "ID": node.id, "Node": node.name, "Address": node.address, "TaggedAddresses": node.tagged_addresses,
        "Meta": node.meta, "Services": services, "Checks": checks,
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
        let mut shown =
            json!({"Total": total, "Passing": self.passing, "Warning": self.warning, "Critical": self.critical});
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
) -> impl Iterator<Item = &'a Arc<Check>> + use<'a> {
    registry.checks_of(&node.name, &InstanceId::none()).chain(registry.checks_of(&node.name, &instance.id))
}

fn services(registry: &Registry, access: &Access, datacenter: &Text) -> Vec<Value> {
    let seen = |(node, instance): &(&Arc<Node>, &Arc<Instance>)| can_read_instance(access, node, instance);
    let found = registry.services().filter_map(|row| {
        let (mut counts, mut instances, mut kind) = (Counts::default(), 0, Text::default());
        let (mut tags, mut nodes, mut sources) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let (mut proxied, mut gated) = (false, false);
        for (node, instance) in registry.members(row).filter(seen) {
            instances += 1;
            kind = instance.kind.clone();
            tags.extend(instance.tags.iter().cloned());
            nodes.insert(node.name.as_str());
            sources.extend(instance.meta.get("external-source").cloned());
            checks_of(registry, node, instance).for_each(|check| counts.add(check.status));
        }
        for (_, instance) in registry.mesh_service(&row.name).filter(seen) {
            proxied |= &*instance.kind == "connect-proxy";
            gated |= instance.kind.ends_with("-gateway");
        }
        let mut shown = json!({
            "Name": row.name, "Datacenter": datacenter, "Tags": tags, "Nodes": nodes, "ExternalSources": sources,
            "InstanceCount": instances, "ChecksPassing": counts.passing, "ChecksWarning": counts.warning,
            "ChecksCritical": counts.critical, "GatewayConfig": {}, "TransparentProxy": false,
            "ConnectedWithGateway": gated, "ConnectedWithProxy": proxied,
        });
        if !kind.is_empty() {
            shown["Kind"] = (*kind).into();
        }
        (instances > 0).then_some(shown)
    });
    found.collect()
}

fn overview(registry: &Registry, access: &Access) -> Value {
    let worst = |statuses: &mut dyn Iterator<Item = CheckStatus>| statuses.max().unwrap_or(CheckStatus::Passing);
    let mut nodes = Counts::default();
    for node in registry.nodes().filter(|node| can_read_node(access, node)) {
        let checks = registry.checks_of(&node.name, &InstanceId::none());
        nodes.add(worst(&mut checks.map(|check| check.status)));
    }
    let mut services: BTreeMap<&str, Counts> = BTreeMap::new();
    for row in registry.services() {
        for (node, instance) in
            registry.members(row).filter(|(node, instance)| can_read_instance(access, node, instance))
        {
            let status = worst(&mut checks_of(registry, node, instance).map(|check| check.status));
            services.entry(row.name.as_str()).or_default().add(status);
        }
    }
    let mut checks: BTreeMap<&str, Counts> = BTreeMap::new();
    for check in registry.checks().filter(|check| can_read_check(access, check)) {
        checks.entry(&check.name).or_default().add(check.status);
    }
    let list = |counts: BTreeMap<&str, Counts>| -> Vec<Value> {
        counts.into_iter().map(|(name, counts)| counts.show(Some(name))).collect()
    };
    json!({"Nodes": [nodes.show(None)], "Services": list(services), "Checks": list(checks)})
}
