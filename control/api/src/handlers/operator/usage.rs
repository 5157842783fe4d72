//! `/v1/operator/usage`: the number of nodes, services and instances.

use std::collections::BTreeMap;

use callboard_common::consul::CONSUL_SERVICE;
use callboard_proto::acl::{Level, Resource};
use callboard_registry::{Registry, Topic};
use serde_json::{Value, json};

use crate::query::Query;
use crate::read::blocking::current;
use crate::read::headers::stamp;
use crate::request::call::Call;
use crate::response::reply;
use crate::response::reply::{Failure, Response};
use crate::route::schema::{Body, Kind, Member, READ};
use crate::route::{Mark, Route, get};

pub(crate) const ROUTES: &[Route] = &[get(
    "/v1/operator/usage",
    "Count nodes, services and instances",
    |call| Box::pin(usage(call)),
)
.with(&[READ])
.returns(Body::Object(USED))
.marked(Mark::NoStream)];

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
const KINDS: [&str; 6] = [
    "api-gateway",
    "connect-native",
    "connect-proxy",
    "ingress-gateway",
    "mesh-gateway",
    "terminating-gateway",
];

fn counts(registry: &Registry) -> Value {
    let mut mesh: BTreeMap<&str, usize> = KINDS.iter().map(|kind| (*kind, 0)).collect();
    let mut instances = 0;
    let mut billable = 0;
    for (_, instance) in registry.services().flat_map(|row| registry.members(row)) {
        instances += 1;
        let kind = if instance.connect_native {
            "connect-native"
        } else {
            &*instance.kind
        };
        if let Some(count) = mesh.get_mut(kind) {
            *count += 1;
        }
        // As in Consul, proxies, gateways and the control nodes are not billable.
        billable +=
            usize::from(instance.kind.is_empty() && instance.service.as_str() != CONSUL_SERVICE);
    }
    json!({
        "Nodes": registry.nodes().count(),
        "Services": registry.services().count(),
        "ServiceInstances": instances,
        "ConnectServiceInstances": mesh,
        "BillableServiceInstances": billable,
    })
}

async fn usage(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let topics = vec![Topic::Nodes, Topic::Services];
    let awaited = Query::json(topics, |registry, _| counts(registry)).needs(
        Resource::Operator,
        "",
        Level::Read,
    );
    let view = current(call, &options, &awaited).await?.view;
    awaited.permit(&call.access_in(&view.registry)?)?;
    let index = awaited.index(&view.registry);
    // Consul repeats the headers in the body.
    let body = json!({
        "Usage": {&**call.api.datacenter(): counts(&view.registry)},
        "Index": index.on_wire(),
        "LastContact": view.last_contact.as_millis() as u64,
        "KnownLeader": view.known_leader,
        "Backend": 0,
        "ConsistencyLevel": options.consistency.as_str(),
        "NotModified": false,
        "ResultsFilteredByACLs": false,
    });
    let mut response = reply::json(&body, call.pretty());
    stamp(&mut response, index, &view, &options);
    Ok(response)
}
