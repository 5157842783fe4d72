//! `/v1/decisions`: maintenance and weights that an operator sets, and that outlast the
//! registrations of their subject.

use std::time::Duration;

use callboard_common::consul::CONSUL_SERVICE;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::duration::GoDuration;
use callboard_proto::text::Text;
use callboard_proto::{InstanceId, NodeName, ServiceName};
use callboard_registry::{
    CheckRow, ConditionalWrite, DecisionCommand, DecisionRow, DecisionVerb, Outcome, Premise,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::agent::instances::unknown_instance;
use super::agent::maintenance::maintenance_check;
use crate::read::headers::stamp;
use crate::read::row_filter::node_name;
use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Mark, Route, delete, get, put};

/// How long decisions outlast the registration, unless the request says otherwise.
const FORGET_AFTER: Duration = Duration::from_secs(24 * 3600);

const SUBJECT: &[Parameter] = &[parameter(
    "instance",
    "The id of the instance; without it, the node",
    Value::Text,
)];
const INSTANCE: &[Parameter] = &[parameter("instance", "The id of the instance", Value::Text)];
const REASON: &[Parameter] = &[parameter(
    "reason",
    "The reason, shown in the maintenance check",
    Value::Text,
)];
const WEIGHTS: &[Parameter] = &[
    parameter(
        "passing",
        "The weight while all checks pass, from 1 to 65535",
        Value::Number,
    ),
    parameter(
        "warning",
        "The weight while a check is in warning; default: unchanged",
        Value::Number,
    ),
];
const EXPIRY: &[Parameter] = &[parameter(
    "forget-after",
    "How long the decisions outlast the registration; default 24h",
    Value::Duration,
)];

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/decisions",
        "List the maintenance and the weights that operators have set",
        |call| Box::pin(list(call)),
    )
    .with(&[MODES])
    .returns(schema_of::<Vec<Decision>>())
    .marked(Mark::Extension),
    put(
        "/v1/decisions/maintenance/{node}",
        "Take an instance or a node out of use",
        |call| Box::pin(maintain(call)),
    )
    .with(&[SUBJECT, REASON, EXPIRY, IF_UNCHANGED])
    .returns(schema_of::<bool>())
    .marked(Mark::Extension)
    .marked(Mark::Referring),
    delete(
        "/v1/decisions/maintenance/{node}",
        "Put it back into use; false if there was no such decision",
        |call| Box::pin(end(call, DecisionVerb::EndMaintenance)),
    )
    .with(&[SUBJECT, IF_UNCHANGED])
    .returns(schema_of::<bool>())
    .marked(Mark::Extension)
    .marked(Mark::Referring),
    put(
        "/v1/decisions/weight/{node}",
        "Set the weights of an instance",
        |call| Box::pin(weigh(call)),
    )
    .with(&[INSTANCE, WEIGHTS, EXPIRY, IF_UNCHANGED])
    .returns(schema_of::<bool>())
    .marked(Mark::Extension)
    .marked(Mark::Referring),
    delete(
        "/v1/decisions/weight/{node}",
        "Use its registered weights again; false if there was no such decision",
        |call| Box::pin(end(call, DecisionVerb::ResetWeights)),
    )
    .with(&[INSTANCE, IF_UNCHANGED])
    .returns(schema_of::<bool>())
    .marked(Mark::Extension)
    .marked(Mark::Referring),
];

/// Operators' decisions about an instance or a node.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct Decision {
    /// The node.
    node: NodeName,
    /// The instance; empty for the node itself.
    #[serde(rename = "ServiceID")]
    instance: InstanceId,
    /// The service of the instance.
    service_name: ServiceName,
    /// The reason, if it is in maintenance.
    maintenance: Option<Text>,
    /// The weight while all checks pass, if it is set.
    weight: Option<u16>,
    /// The weight while a check is in warning, if it is set.
    warning_weight: Option<u16>,
    /// Whether the instance or node is registered at present.
    registered: bool,
    /// How long the decisions outlast the registration, for example `24h0m0s`.
    forget_after: String,
}

impl Decision {
    fn of(row: &DecisionRow) -> Decision {
        Decision {
            node: row.node.clone(),
            instance: row.instance.clone(),
            service_name: row.service.clone(),
            maintenance: row.maintenance.as_ref().map(|check| check.notes.clone()),
            weight: row.passing,
            warning_weight: row.warning,
            registered: row.gone.is_none(),
            forget_after: GoDuration::from(row.forget_after).to_string(),
        }
    }
}

async fn list(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let view = call.view(&options).await?;
    let access = call.access_in(&view.registry)?;
    let rows = view.registry.decisions().filter(|row| {
        access.allows(Resource::Node, row.node.as_str(), Level::Read)
            && (row.instance.is_none()
                || access.allows(Resource::Service, row.service.as_str(), Level::Read))
    });
    let mut response = call.filtered(
        &rows.map(|row| Decision::of(row)).collect::<Vec<_>>(),
        &access,
    );
    stamp(&mut response, view.registry.index(), &view, &options);
    Ok(response)
}

async fn maintain(call: &Call<'_>) -> Result<Response, Failure> {
    let (node, instance) = registered_subject(call)?;
    let check = maintenance_check(call, node.clone(), instance.clone())?;
    // Agents leave such a check alone.
    let check = Box::new(CheckRow::of_application(check));
    let verb = DecisionVerb::Maintain {
        check,
        forget_after: forget_after(call)?,
    };
    write(
        call,
        DecisionCommand {
            node,
            instance,
            verb,
        },
    )
    .await
}

async fn weigh(call: &Call<'_>) -> Result<Response, Failure> {
    let (node, instance) = registered_subject(call)?;
    if instance.is_none() {
        return Err(Failure::BadRequest("Missing value for instance".to_owned()));
    }
    let passing = weight(call, "passing", 1)?;
    let passing =
        passing.ok_or_else(|| Failure::BadRequest("Missing value for passing".to_owned()))?;
    let verb = DecisionVerb::Weigh {
        passing,
        warning: weight(call, "warning", 0)?,
        forget_after: forget_after(call)?,
    };
    write(
        call,
        DecisionCommand {
            node,
            instance,
            verb,
        },
    )
    .await
}

/// Ends a decision. The response is false if there was none.
async fn end(call: &Call<'_>, verb: DecisionVerb) -> Result<Response, Failure> {
    let (node, instance) = subject(call)?;
    let registry = call.api.cluster.registry();
    let decided = registry.decision(&node, &instance);
    let node = decided.map_or(node, |row| row.node.clone());

    // A decision can outlast its instance, and then only the decision knows the service. If neither
    // exists, any valid token may learn that.
    let registered = registry
        .instance(&node, instance.as_str())
        .map(|row| &row.service);
    let service = decided.map(|row| &row.service).or(registered);
    match service {
        _ if instance.is_none() => call.permit(Resource::Node, node.as_str(), Level::Write)?,
        Some(service) => call.permit(Resource::Service, service.as_str(), Level::Write)?,
        None => drop(call.access()?),
    }

    if decided.is_none() {
        return Ok(json(&false, call.pretty()));
    }
    write(
        call,
        DecisionCommand {
            node,
            instance,
            verb,
        },
    )
    .await
}

async fn write(call: &Call<'_>, command: DecisionCommand) -> Result<Response, Failure> {
    let DecisionCommand { node, instance, .. } = &command;
    let premise =
        call.if_unchanged(|seen| Premise::Instance(node.clone(), instance.clone(), seen))?;
    let outcome = call
        .propose_if(premise, ConditionalWrite::Decide(command), None)
        .await?;
    Ok(json(
        &(outcome == Outcome::ConditionMet(true)),
        call.pretty(),
    ))
}

/// The node and the instance of a request; the instance is none if the request is about the node.
fn subject(call: &Call<'_>) -> Result<(NodeName, InstanceId), Failure> {
    let node = node_name(call.argument("Missing node name")?)?;
    // An empty id is an error: a script with an unset variable must not take the whole node out of
    // use.
    let instance = call
        .params
        .get("instance")
        .map(InstanceId::parse)
        .transpose();
    let instance =
        instance.map_err(|error| Failure::BadRequest(format!("Invalid instance: {error}")))?;

    let node = call
        .api
        .cluster
        .registry()
        .node(&node)
        .map_or(node, |known| known.name.clone());
    Ok((node, instance.unwrap_or_else(InstanceId::none)))
}

/// As [`subject`], if it is registered and the caller may change it.
fn registered_subject(call: &Call<'_>) -> Result<(NodeName, InstanceId), Failure> {
    let (node, id) = subject(call)?;
    let registry = call.api.cluster.registry();
    let access = call.access_in(&registry)?;
    if id.is_none() {
        access.permit(Resource::Node, node.as_str(), Level::Write)?;
        let unknown = || Failure::NotFound(format!("Unknown node {:?}", node.as_str()));
        return registry
            .node(&node)
            .map(|known| (known.name.clone(), id))
            .ok_or_else(unknown);
    }
    let instance = registry
        .instance(&node, id.as_str())
        .filter(|row| row.service.as_str() != CONSUL_SERVICE);
    let instance = instance.ok_or_else(|| Failure::NotFound(unknown_instance(id.as_str())))?;
    access.permit(Resource::Service, instance.service.as_str(), Level::Write)?;
    Ok((node, id))
}

fn weight(call: &Call<'_>, name: &str, min: u16) -> Result<Option<u16>, Failure> {
    let Some(text) = call.params.filled(name) else {
        return Ok(None);
    };
    match text.parse() {
        Ok(weight) if weight >= min => Ok(Some(weight)),
        _ => Err(Failure::BadRequest(format!(
            "Invalid value for {name}: {text:?}; accepted: {min} to 65535"
        ))),
    }
}

fn forget_after(call: &Call<'_>) -> Result<Duration, Failure> {
    let Some(text) = call.params.filled("forget-after") else {
        return Ok(FORGET_AFTER);
    };
    GoDuration::parse(text)
        .ok()
        .and_then(GoDuration::positive)
        .ok_or_else(|| {
            Failure::BadRequest(format!(
                "Invalid value for forget-after: {text:?}; accepted: a positive time such as 2h"
            ))
        })
}
