//! `/v1/agent/service…`: the instances registered on one node.
//!
//! The node is this control node, or the one named by `?node=`.

use std::collections::BTreeMap;
use std::hash::Hasher as _;

use callboard_proto::InstanceId;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::agent::{AgentService, ServiceRequest};
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::duration::GoDuration;
use callboard_proto::instance::STARTED_META;
use callboard_proto::text::Text;
use callboard_registry::{Command, Missing, NewCheckRow, Premise, Prune, Registration, Topic};
use http::{HeaderName, HeaderValue};
use serde::Serialize;
use tracing::debug;

use super::instances::{local, unknown_instance};
use super::sidecar;
use crate::read::row_filter::filter;
use crate::read::wait::Wait;
use crate::request::call::{BODY_MAX, Call, Owner};
use crate::response::reply::{self, Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Mark, Right, Route, get, put, ready};

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/agent/services",
        "List the instances on a node",
        |call| ready(services(call)),
    )
    .with(&[SCOPE, FILTER])
    .returns(schema_of::<BTreeMap<Text, AgentService>>())
    .of_agent(),
    get(
        "/v1/agent/service/{id}",
        "Read an instance; ?hash= waits for a change",
        |call| Box::pin(service(call)),
    )
    .with(&[SCOPE, HASH])
    .returns(schema_of::<AgentService>())
    .of_agent(),
    put(
        "/v1/agent/service/register",
        "Register an instance on a node",
        |call| Box::pin(register(call)),
    )
    .with(&[SCOPE, REPLACE])
    .accepts(schema_of::<ServiceRequest>())
    .marked(Mark::Registers)
    .of_agent()
    .needs(Right::Writing(&[Resource::Service])),
    put(
        "/v1/agent/service/deregister/{id}",
        "Deregister an instance from a node",
        |call| Box::pin(deregister(call)),
    )
    .with(&[SCOPE, IF_UNCHANGED])
    .of_agent(),
];

/// An instance with its locality, which is stored as metadata.
#[derive(Serialize)]
pub(super) struct LocatedService {
    #[serde(flatten)]
    service: AgentService,
    #[serde(rename = "Locality", skip_serializing_if = "Option::is_none")]
    locality: Option<Locality>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Locality {
    region: Text,
    zone: Text,
}

impl LocatedService {
    pub(super) fn of(service: AgentService) -> Self {
        let place = |key: &str| service.meta.get(key).cloned();
        let region = place("region");
        let zone = place("zone");
        let locality = (region.is_some() || zone.is_some()).then(|| Locality {
            region: region.unwrap_or_default(),
            zone: zone.unwrap_or_default(),
        });
        Self { service, locality }
    }
}

fn services(call: &Call<'_>) -> Result<Response, Failure> {
    let scope = call.scope()?;
    let options = ReadOptions::from_params(&call.params)?;
    let filter = filter::<AgentService>(&options)?;
    let registry = call.api.local.view();
    let access = call.access_in(&registry)?;
    let services: BTreeMap<&InstanceId, LocatedService> = local(&registry, &scope.node.name)
        .filter(|instance| access.allows(Resource::Service, instance.service.as_str(), Level::Read))
        .map(|instance| {
            (
                &instance.id,
                AgentService::of(instance, call.api.datacenter()),
            )
        })
        .filter(|(_, service)| filter.matches(service))
        .map(|(id, service)| (id, LocatedService::of(service)))
        .collect();
    Ok(call.filtered(&services, &access))
}

/// Reads an instance. With `?hash=`, waits until its content has another hash.
async fn service(call: &Call<'_>) -> Result<Response, Failure> {
    let scope = call.scope()?;
    let id = call.argument("Missing service ID")?;
    let wait = match call.params.filled("wait") {
        None => None,
        Some(text) => GoDuration::parse(text)
            .map_err(|_not_a_duration| callboard_proto::api::query::QueryError::Wait)?
            .positive(),
    };

    let seen = call.params.filled("hash");
    let mut subscription = call.api.cluster.hub().subscribe(&[Topic::Services]);
    let wait = Wait::begin(call.api, wait);
    loop {
        let registry = call.api.local.view();
        let access = call.access_in(&registry)?;
        let Some(instance) =
            local(&registry, &scope.node.name).find(|instance| instance.id.as_str() == id)
        else {
            return Err(Failure::NotFound(format!("unknown service ID: {id}")));
        };
        access.permit(Resource::Service, instance.service.as_str(), Level::Read)?;

        // An instance of the SDK is shown as it was registered, without weights that an operator
        // has set. The SDK compares the response with its own definition, and would otherwise
        // register again.
        let is_of_sdk = instance.meta.get(STARTED_META).is_some();
        let instance = registry
            .registration(&scope.node.name, &instance.id)
            .filter(|_| is_of_sdk)
            .unwrap_or(instance);
        let mut service = AgentService::of(instance, call.api.datacenter());
        let hash = content_hash(&service);
        // A change of any service wakes the reader, so the hash is compared again each time.
        if seen == Some(&hash) && wait.until(subscription.changed()).await {
            continue;
        }

        service.content_hash = hash.as_str().into();
        let mut response = json(&LocatedService::of(service), call.pretty());
        if let Ok(hash) = HeaderValue::from_str(&hash) {
            let name = HeaderName::from_static(callboard_proto::api::meta::CONTENT_HASH);
            response.headers_mut().insert(name, hash);
        }
        return Ok(response);
    }
}

fn content_hash(service: &AgentService) -> String {
    let mut hasher = twox_hash::XxHash3_64::with_seed(0);
    hasher.write(&reply::encode(service, false));
    format!("{:016x}", hasher.finish())
}

/// Registers an instance with its checks, and then the sidecar proxy that the request may describe.
async fn register(call: &mut Call<'_>) -> Result<Response, Failure> {
    let scope = call.scope()?;
    let body = call.body(BODY_MAX).await?;
    let mut request: ServiceRequest = from_slice(&body, Unknown::Refuse)?;

    // Both registrations are validated and permitted before either is written.
    let proxy = sidecar::prepare(call, &mut request, &scope.node.name).await?;
    let (instance, checks) = request.validate(&scope.node.name)?;
    for new in &checks {
        call.api.checks.allows(&new.check)?;
    }
    let mut registration = Registration {
        node: scope.node,
        node_update: scope.update,
        instance: Some(instance.into()),
        checks: NewCheckRow::all(checks),
        checks_replace: call.is_on("replace-existing-checks"),
    };
    call.permit_own_registration(&mut registration)?;

    if let Some(instance) = &registration.instance {
        debug!(
            node = registration.node.name.as_str(),
            instance = instance.id.as_str(),
            "registering an instance"
        );
    }
    call.register_as(scope.owner, registration).await?;
    if let Some(proxy) = proxy {
        proxy.register(call, scope.owner).await?;
    }
    Ok(reply::empty())
}

/// Deregisters an instance, and then its sidecar proxy.
async fn deregister(call: &Call<'_>) -> Result<Response, Failure> {
    let scope = call.scope()?;
    let id = instance_id(call.rest)?;
    // A node without an agent is removed once it has no instances and checks.
    let prune = if scope.owner == Owner::Elsewhere {
        Prune::EmptyNode
    } else {
        Prune::Keep
    };
    let node = scope.node.name;
    let owner = scope.owner;
    call.permit_instance(&node, &id)?;
    let premise = call.if_unchanged(|seen| Premise::Instance(node.clone(), id.clone(), seen))?;
    call.require(premise).await?;

    let proxy = sidecar::of(&call.api.local.view(), &node, &id);
    let removal = |id, missing| Command::DeregisterInstance {
        node: node.clone(),
        id,
        prune,
        missing,
    };
    call.write_as(owner, removal(id, Missing::Refuse)).await?;
    if let Some(proxy) = proxy {
        call.write_as(owner, removal(proxy, Missing::Ignore))
            .await?;
    }
    Ok(reply::empty())
}

/// Parses the id in a path. An id that cannot be registered is reported as unknown.
fn instance_id(text: &str) -> Result<InstanceId, Failure> {
    InstanceId::parse(text).map_err(|_invalid_id| Failure::NotFound(unknown_instance(text)))
}
