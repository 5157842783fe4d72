//! `/v1/catalog/register` and `deregister`: entries that are managed by external tools.

use callboard_proto::acl::Resource;
use callboard_proto::api::agent::ServiceRequest;
use callboard_proto::api::catalog::{
    CatalogCheckRequest, CatalogServiceRequest, DeregisterRequest, RegisterRequest,
};
use callboard_proto::api::check::{CheckRequest, NewCheck};
use callboard_proto::api::decode::{DecodeError, Unknown, from_slice};
use callboard_proto::api::limits::{ADDRESS_MAX, ADDRESSES_MAX, META_KEY_MAX, TEXT_MAX};
use callboard_proto::api::proxy::ProxyRequest;
use callboard_proto::api::valid::{InvalidRequest, text, validate_meta};
use callboard_proto::check::CheckOwner;
use callboard_proto::check_type::CheckType;
use callboard_proto::json::check_stored;
use callboard_proto::name::NAME_MAX;
use callboard_proto::text::{Meta, Text, clip};
use callboard_proto::{
    Check, CheckId, CheckStatus, Index, InstanceId, Node, NodeName, ServiceName,
};
use callboard_registry::{
    Command, ConditionalWrite, NewCheckRow, NodeUpdate, Premise, Registration,
};

use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Bridged, Mark, Right, Route, put};

pub(crate) const ROUTES: &[Route] = &[
    put(
        "/v1/catalog/register",
        "Register a node, an instance and checks in one step",
        |call| Box::pin(register(call)),
    )
    .bridged(Bridged::ByNode)
    .accepts(schema_of::<RegisterRequest>())
    .marked(Mark::Registers)
    .returns(schema_of::<bool>())
    .needs(Right::Writing(&[Resource::Node, Resource::Service])),
    put(
        "/v1/catalog/deregister",
        "Deregister a node, an instance or a check",
        |call| Box::pin(deregister(call)),
    )
    .bridged(Bridged::ByNode)
    .with(&[IF_UNCHANGED])
    .accepts(schema_of::<DeregisterRequest>())
    .returns(schema_of::<bool>())
    .needs(Right::Writing(&[Resource::Node, Resource::Service])),
];

fn refused(message: impl Into<String>) -> Failure {
    Failure::Refused(message.into())
}

async fn register(call: &mut Call<'_>) -> Result<Response, Failure> {
    let body = call.body(BODY_MAX).await?;
    let request: RegisterRequest = call.decode(&body)?;
    check_nested(
        call,
        &request.service,
        request.checks.iter().chain(&request.check),
    )?;
    call.stay_in(&request.datacenter)?;
    let mut registration = registration(request)?;

    // A node that does not exist is created all the same, which needs the permission to write it.
    let is_new = || {
        call.api
            .cluster
            .registry()
            .node(&registration.node.name)
            .is_none()
    };
    if registration.node_update == NodeUpdate::Skip && is_new() {
        registration.node_update = NodeUpdate::Put;
    }

    call.permit_own_registration(&mut registration)?;
    call.api
        .cluster
        .propose(Command::Register(Box::new(registration)))
        .await?;
    Ok(json(&true, call.pretty()))
}

/// Refuses or notes the unknown fields in the proxies of services and in the definitions of checks.
pub(crate) fn check_nested<'a>(
    call: &mut Call<'_>,
    services: impl IntoIterator<Item = &'a CatalogServiceRequest>,
    checks: impl IntoIterator<Item = &'a CatalogCheckRequest>,
) -> Result<(), DecodeError> {
    for service in services {
        call.check_fields_in::<ProxyRequest>("Service.Proxy", service.proxy.as_ref())?;
    }
    for check in checks {
        call.check_fields_in::<CheckRequest>("Check.Definition", check.definition.as_ref())?;
    }
    Ok(())
}

/// Validates a request and converts it to a registration. The order of the checks decides which
/// error a client gets.
pub(crate) fn registration(request: RegisterRequest) -> Result<Registration, Failure> {
    if request.node.is_empty() {
        return Err(refused("Must provide node"));
    }
    if request.address.is_empty() && !request.skip_node_update {
        return Err(refused("Must provide address if SkipNodeUpdate is not set"));
    }
    if !request.id.is_empty() && uuid::Uuid::parse_str(&request.id).is_err() {
        return Err(refused(format!(
            "Bad node ID: {:?} is not a UUID",
            clip(&request.id)
        )));
    }

    let name = NodeName::parse(&request.node)
        .map_err(|error| InvalidRequest(format!("Invalid Node: {error}")))?;
    let node = Node {
        id: text("ID", &request.id, 64)?,
        address: text("Address", &request.address, ADDRESS_MAX)?,
        tagged_addresses: addresses(&request)?,
        meta: node_meta(&request)?,
        name: name.clone(),
        created: Index::ZERO,
        modified: Index::ZERO,
    };

    let instance = match request.service {
        None => None,
        // An empty `Service` object counts as none.
        Some(service) if service.service.is_empty() && service.id.is_empty() => None,
        Some(service) if service.service.is_empty() => {
            return Err(refused("Must provide service name with ID"));
        }
        Some(service) => Some(service_request(service).instance()?),
    };
    // A request may have both `Checks` and `Check`.
    let checks: Vec<CatalogCheckRequest> =
        request.checks.into_iter().chain(request.check).collect();
    if checks.len() > callboard_proto::api::agent::CHECKS_MAX {
        return Err(Failure::BadRequest(format!(
            "Invalid Checks: {} given; at most {} are accepted",
            checks.len(),
            callboard_proto::api::agent::CHECKS_MAX
        )));
    }
    let checks = checks
        .into_iter()
        .map(|check| new_check(check, &name))
        .collect::<Result<Vec<_>, _>>()?;

    let node_update = if request.skip_node_update {
        NodeUpdate::Skip
    } else {
        NodeUpdate::Put
    };
    Ok(Registration {
        node,
        node_update,
        instance: instance.map(Into::into),
        checks: NewCheckRow::all(checks),
        checks_replace: false,
    })
}

fn addresses(request: &RegisterRequest) -> Result<Meta, Failure> {
    if request.tagged_addresses.len() > ADDRESSES_MAX {
        return Err(Failure::BadRequest(format!(
            "Invalid TaggedAddresses: at most {ADDRESSES_MAX} are accepted"
        )));
    }
    let pairs = request.tagged_addresses.iter().map(|(name, address)| {
        Ok::<_, InvalidRequest>((
            text("TaggedAddresses", name, META_KEY_MAX)?,
            text("TaggedAddresses", address, ADDRESS_MAX)?,
        ))
    });
    Ok(pairs.collect::<Result<Vec<_>, _>>()?.into_iter().collect())
}

fn node_meta(request: &RegisterRequest) -> Result<Meta, Failure> {
    Ok(validate_meta("Node Meta", &request.node_meta)?)
}

/// Converts a service to an agent registration, which has the same rules.
pub(crate) fn service_request(service: CatalogServiceRequest) -> ServiceRequest {
    ServiceRequest {
        id: service.id,
        name: service.service,
        tags: service.tags,
        address: service.address,
        tagged_addresses: service.tagged_addresses,
        meta: service.meta,
        port: service.port,
        socket_path: service.socket_path,
        // Consul's Go client sends zeros for weights that the caller did not set.
        weights: service
            .weights
            .filter(|weights| (weights.passing, weights.warning) != (0, 0)),
        enable_tag_override: service.enable_tag_override,
        kind: service.kind,
        proxy: service.proxy,
        connect: service.connect,
        ..ServiceRequest::default()
    }
}

/// Validates a check of a catalog registration on `node`. Without an id its name is the id, and
/// without a status it is critical.
pub(crate) fn new_check(
    request: CatalogCheckRequest,
    node: &NodeName,
) -> Result<NewCheck, Failure> {
    if !request.node.is_empty() && !request.node.eq_ignore_ascii_case(node.as_str()) {
        return Err(refused(format!(
            "check node {:?} does not match node {:?}",
            request.node,
            node.as_str()
        )));
    }

    let id = if request.id.is_empty() {
        &request.name
    } else {
        &request.id
    };
    let id =
        CheckId::parse(id).map_err(|error| InvalidRequest(format!("Invalid CheckID: {error}")))?;
    let status = match request.status.as_str() {
        "" => CheckStatus::Critical,
        text => text
            .parse()
            .map_err(|error| InvalidRequest(format!("Invalid check Status: {error}")))?,
    };
    let instance = match request.service_id.as_str() {
        "" => InstanceId::none(),
        text => InstanceId::parse(text)
            .map_err(|error| InvalidRequest(format!("Invalid ServiceID: {error}")))?,
    };

    // Without a `Type`, the kind is that of the probe in the definition.
    let (definition, stated_kind, shown_definition) = definition(request.definition)?;
    let kind = if request.kind.is_empty() {
        stated_kind
    } else {
        &request.kind
    };

    Ok(NewCheck {
        status_given: true,
        check: Check {
            node: node.clone(),
            id,
            name: text("check Name", &request.name, NAME_MAX)?,
            status,
            notes: text("check Notes", &request.notes, TEXT_MAX)?,
            output: text("check Output", &request.output, TEXT_MAX)?,
            instance,
            service: ServiceName::none(),
            service_tags: callboard_proto::text::Tags::default(),
            kind: text("check Type", kind, 64)?,
            definition,
            shown_definition,
            owner: CheckOwner::Catalog,
            created: Index::ZERO,
            modified: Index::ZERO,
        },
    })
}

/// The parsed definition, the kind of check, and the original text.
type Definition = (
    Option<Box<callboard_proto::CheckDefinition>>,
    &'static str,
    Text,
);

/// Parses the check definition of a catalog registration. Returns the definition to run, the kind
/// of its probe, and the original JSON for responses. The control nodes run a check only if it has
/// a probe (such as HTTP or TCP) and an interval; any other definition is only shown.
fn definition(value: Option<serde_json::Value>) -> Result<Definition, Failure> {
    let Some(serde_json::Value::Object(mut shown)) = value.filter(|value| !value.is_null()) else {
        return Ok((None, "", Text::default()));
    };
    let given = serde_json::Value::Object(shown.clone());
    check_stored("Definition", &given).map_err(Failure::BadRequest)?;
    let body = given.to_string();
    // Some clients send each duration twice: as text, and in nanoseconds under another name.
    shown.retain(|name, _| !name.ends_with("Duration"));
    let request: CheckRequest = from_slice(
        serde_json::Value::Object(shown).to_string().as_bytes(),
        Unknown::Ignore,
    )?;

    let kind = request.network_type().map_or("", CheckType::name);

    // Consul stores a URL without a scheme, too, for monitors outside the cluster. The control
    // nodes cannot run it.
    let runs = request.http.is_empty() || request.http.contains("://");
    let definition = if !kind.is_empty() && request.interval.0 > 0 && runs {
        Some(Box::new(request.definition()?))
    } else {
        None
    };
    Ok((definition, kind, text("check Definition", &body, TEXT_MAX)?))
}

/// Removes an instance if the request names one, else a check, else the whole node.
async fn deregister(call: &mut Call<'_>) -> Result<Response, Failure> {
    let body = call.body(BODY_MAX).await?;
    let request: DeregisterRequest = call.decode(&body)?;
    call.stay_in(&request.datacenter)?;

    if request.node.is_empty() {
        return Err(refused("Must provide node"));
    }
    let node = NodeName::parse(&request.node)
        .map_err(|error| InvalidRequest(format!("Invalid Node: {error}")))?;

    let mut premise = call.if_unchanged(|seen| Premise::Node(node.clone(), seen))?;
    let write = if let Ok(id) = InstanceId::parse(&request.service_id) {
        call.permit_removal(&node, Some(&id), None)?;
        premise = call.if_unchanged(|seen| Premise::Instance(node.clone(), id.clone(), seen))?;
        ConditionalWrite::DeregisterInstance(node, id)
    } else if let Ok(id) = CheckId::parse(&request.check_id) {
        call.permit_removal(&node, None, Some(&id))?;
        ConditionalWrite::DeregisterCheck(node, id)
    } else if request.service_id.is_empty() && request.check_id.is_empty() {
        call.permit_removal(&node, None, None)?;
        ConditionalWrite::DeregisterNode(node)
    } else {
        // An invalid id must not be taken for a missing one, which would remove the node.
        return Err(Failure::BadRequest(
            "Invalid ServiceID or CheckID: too long, or contains control characters".to_owned(),
        ));
    };
    call.propose_if(premise, write, None).await?;
    Ok(json(&true, call.pretty()))
}
