//! Maintenance mode of a node or an instance: a critical check that an operator sets and removes.
//!
//! As in Consul, it is part of the registration and ends with it. Removing the check also ends a
//! maintenance of `decisions`.

use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::limits::TEXT_MAX;
use callboard_proto::api::query::parse_bool;
use callboard_proto::api::valid;
use callboard_proto::check::{CheckOwner, NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use callboard_proto::text::{Tags, Text};
use callboard_proto::{Check, CheckId, CheckStatus, Index, InstanceId, NodeName, ServiceName};
use callboard_registry::{CheckRow, Command, Missing, Premise, Registration};

use super::instances::{local, unknown_instance};
use crate::request::call::Call;
use crate::response::reply::{self, Failure, Response};
use crate::route::schema::*;
use crate::route::{Route, put};

pub(crate) const ROUTES: &[Route] = &[
    put(
        "/v1/agent/service/maintenance/{id}",
        "Enable or disable maintenance mode of an instance",
        |call| Box::pin(service_maintenance(call)),
    )
    .with(&[SCOPE, MAINTENANCE, IF_UNCHANGED])
    .of_agent(),
    put(
        "/v1/agent/maintenance",
        "Enable or disable maintenance mode of a node",
        |call| Box::pin(node_maintenance(call)),
    )
    .with(&[SCOPE, MAINTENANCE, IF_UNCHANGED])
    .of_agent(),
];

/// Parses `?enable=`.
fn enable(call: &Call<'_>) -> Result<bool, Failure> {
    match call.params.filled("enable") {
        None => Err(Failure::BadRequest("Missing value for enable".to_owned())),
        Some(text) => parse_bool(text)
            .ok_or_else(|| Failure::BadRequest(format!("Invalid value for enable: {text:?}"))),
    }
}

async fn service_maintenance(call: &Call<'_>) -> Result<Response, Failure> {
    let id = call.argument("Missing service ID")?;
    let enable = enable(call)?;
    let scope = call.scope()?;
    let registry = call.api.local.view();
    let access = call.access_in(&registry)?;
    let Some(instance) =
        local(&registry, &scope.node.name).find(|instance| instance.id.as_str() == id)
    else {
        return Err(Failure::NotFound(unknown_instance(id)));
    };
    access.permit(Resource::Service, instance.service.as_str(), Level::Write)?;
    maintenance(call, instance.id.clone(), enable).await
}

async fn node_maintenance(call: &Call<'_>) -> Result<Response, Failure> {
    let enable = enable(call)?;
    call.permit(
        Resource::Node,
        call.scope()?.node.name.as_str(),
        Level::Write,
    )?;
    maintenance(call, InstanceId::none(), enable).await
}

/// Registers or removes the maintenance check of an instance, or of the node if `instance` is none.
async fn maintenance(
    call: &Call<'_>,
    instance: InstanceId,
    enable: bool,
) -> Result<Response, Failure> {
    let scope = call.scope()?;
    let node = scope.node.name.clone();
    let premise =
        call.if_unchanged(|seen| Premise::Instance(node.clone(), instance.clone(), seen))?;
    call.require(premise).await?;

    let command = if enable {
        let check = CheckRow::from(maintenance_check(call, node, instance)?);
        let checks = vec![check.into_new(true)];
        Command::Register(Box::new(Registration {
            node: scope.node,
            node_update: scope.update,
            instance: None,
            checks,
            checks_replace: false,
        }))
    } else {
        Command::DeregisterCheck {
            node,
            id: check_id(&instance)?,
            missing: Missing::Ignore,
        }
    };

    call.write_as(scope.owner, command).await?;
    Ok(reply::empty())
}

/// Builds the critical check that puts an instance into maintenance, or the whole node if
/// `instance` is the empty id. The request's `?reason=` becomes its notes.
pub(crate) fn maintenance_check(
    call: &Call<'_>,
    node: NodeName,
    instance: InstanceId,
) -> Result<Check, Failure> {
    let (of, name) = if instance.is_none() {
        ("node", "Node Maintenance Mode")
    } else {
        ("service", "Service Maintenance Mode")
    };
    let default = format!(
        "Maintenance mode is enabled for this {of}, but no reason was provided. This is a default \
         message."
    );

    Ok(Check {
        node,
        id: check_id(&instance)?,
        name: name.into(),
        status: CheckStatus::Critical,
        notes: valid::text(
            "reason",
            call.params.filled("reason").unwrap_or(&default),
            TEXT_MAX,
        )?,
        output: Text::default(),
        instance,
        service: ServiceName::none(),
        service_tags: Tags::default(),
        kind: "maintenance".into(),
        definition: None,
        shown_definition: Text::default(),
        owner: CheckOwner::Agent,
        created: Index::ZERO,
        modified: Index::ZERO,
    })
}

fn check_id(instance: &InstanceId) -> Result<CheckId, Failure> {
    let id = if instance.is_none() {
        NODE_MAINTENANCE.to_owned()
    } else {
        format!("{SERVICE_MAINTENANCE}{instance}")
    };
    CheckId::parse(&id).map_err(|error| Failure::BadRequest(format!("Invalid check: {error}")))
}
