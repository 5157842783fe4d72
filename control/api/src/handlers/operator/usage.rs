//! `/v1/operator/usage`: the number of nodes, services and instances.

use std::collections::BTreeMap;
use std::time::Duration;

use callboard_cluster::acl::{Access, Denial};
use callboard_cluster::identity::CONSUL_SERVICE;
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_registry::{Registry, Topic};
use serde_json::{Value, json};

use crate::blocking_query::{answer, current};
use crate::question::{Answer, BlockingQuery};
use crate::reply::{Failure, Response, encode};
use crate::request::Call;
use crate::route::{Route, get};
use crate::route_schema::{Body, Kind, Member, READ};

pub(crate) const ROUTES: &[Route] = &[Route {
    path: "/v1/operator/usage",
    operations: &[get("Count nodes, services and instances", |call| Box::pin(usage(call)))
        .with(&[READ])
        .returns(Body::Object(USED))],
}];

const USED: &[Member] = &[
    ("Usage", Kind::Object),
    ("Index", Kind::Number),
    ("LastContact", Kind::Number),
    ("KnownLeader", Kind::Bool),
    ("ConsistencyLevel", Kind::Text),
    ("NotModified", Kind::Bool),
    ("Backend", Kind::Number),
    ("ResultsFilteredByACLs", Kind::Bool),
];

/// Kinds of instances that are counted separately.
const KINDS: [&str; 6] =
    ["api-gateway", "connect-native", "connect-proxy", "ingress-gateway", "mesh-gateway", "terminating-gateway"];

/// The counts, and how they were read, which Consul repeats in the body.
struct Usage<'a> {
    call: &'a Call<'a>,
    consistency: &'static str,
    known_leader: bool,
    last_contact: Duration,
}

impl BlockingQuery for Usage<'_> {
    fn topics(&self) -> Vec<Topic> {
        vec![Topic::Nodes, Topic::Services]
    }

    fn index(&self, registry: &Registry) -> Index {
        registry.nodes_index().max(registry.services_index())
    }

    fn permit(&self, access: &Access) -> Result<(), Denial> {
        access.permit(Resource::Operator, "", Level::Read)
    }

    fn answer(&self, registry: &Registry, _access: &Access) -> Answer {
        let body = json!({
            "Usage": {&**self.call.api.datacenter(): counts(registry)}, "Index": self.index(registry).on_wire(),
            "LastContact": self.last_contact.as_millis() as u64, "KnownLeader": self.known_leader,
            "ConsistencyLevel": self.consistency, "NotModified": false, "Backend": 0, "ResultsFilteredByACLs": false,
        });
        Answer::Json(encode(&body, self.call.pretty()))
    }
}

fn counts(registry: &Registry) -> Value {
    let mut mesh: BTreeMap<&str, usize> = KINDS.iter().map(|kind| (*kind, 0)).collect();
    let (mut instances, mut billable) = (0, 0);
    for (_, instance) in registry.services().flat_map(|row| registry.members(row)) {
        instances += 1;
        let kind = if instance.connect_native { "connect-native" } else { &*instance.kind };
        if let Some(count) = mesh.get_mut(kind) {
            *count += 1;
        }
        // As in Consul, proxies, gateways and the control nodes are not billable.
        billable += usize::from(instance.kind.is_empty() && instance.service.as_str() != CONSUL_SERVICE);
    }
    json!({
        "Nodes": registry.nodes().count(), "Services": registry.services().count(), "ServiceInstances": instances,
        "ConnectServiceInstances": mesh, "BillableServiceInstances": billable,
    })
}

async fn usage(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let consistency = options.consistency.as_str();
    let asked = Usage { call, consistency, known_leader: true, last_contact: Duration::ZERO };
    let view = current(call, &options, &asked).await?;
    let read = Usage { known_leader: view.known_leader, last_contact: view.last_contact, ..asked };
    answer(call, &options, &read, &view)
}
