//! `/v1/operator/datacenters…`: the state of links, and the choice of the primary.

use callboard_common::responses::datacenters::{DatacenterReport, Promotion};
use callboard_node::datacenters::replication::ChangeError;
use callboard_node::datacenters::report::report;
use callboard_proto::acl::{Level, Resource};

use crate::request::call::Call;
use crate::response::reply::{self, Failure, Response};
use crate::route::schema::*;
use crate::route::{Host, Mark, Right, Route, get, put};

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/operator/datacenters",
        "List the datacenters with links, copies and replication",
        |call| Box::pin(std::future::ready(list(call))),
    )
    .returns(schema_of::<Vec<DatacenterReport>>())
    .marked(Mark::Extension)
    .on(Host::Server)
    .needs(Right::Global(Resource::Operator, Level::Read)),
    put(
        "/v1/operator/datacenters/promote",
        "Make this datacenter the primary",
        |call| Box::pin(promote(call)),
    )
    .with(&[&[parameter(
        "force",
        "Also if the present primary does not hand over",
        Value::Bool,
    )]])
    .returns(schema_of::<Promotion>())
    .marked(Mark::Extension)
    .on(Host::Server)
    .needs(Right::Global(Resource::Operator, Level::Write)),
    put(
        "/v1/operator/datacenters/follow",
        "Check that this datacenter can replicate the primary",
        |call| Box::pin(follow(call)),
    )
    .with(&[&[
        parameter(
            "discard",
            "Replace its own global entries by those of the primary",
            Value::Bool,
        ),
        parameter("primary", "Follow this datacenter from now on", Value::Text),
    ]])
    .marked(Mark::Extension)
    .on(Host::Server)
    .needs(Right::Global(Resource::Operator, Level::Write)),
    put(
        "/v1/operator/datacenters/expel/{datacenter}",
        "Keep a datacenter out",
        |call| Box::pin(expel(call, true)),
    )
    .marked(Mark::Extension)
    .on(Host::Server)
    .needs(Right::Global(Resource::Operator, Level::Write)),
    put(
        "/v1/operator/datacenters/admit/{datacenter}",
        "Undo an expulsion",
        |call| Box::pin(expel(call, false)),
    )
    .marked(Mark::Extension)
    .on(Host::Server)
    .needs(Right::Global(Resource::Operator, Level::Write)),
];

impl From<ChangeError> for Failure {
    fn from(error: ChangeError) -> Failure {
        match error {
            ChangeError::Unfit(unfit) => Failure::BadRequest(unfit.to_string()),
            ChangeError::Failed(reason) => Failure::Refused(reason),
        }
    }
}

fn list(call: &Call<'_>) -> Result<Response, Failure> {
    Ok(reply::json(
        &report(&call.api.copies, &call.api.replication),
        call.pretty(),
    ))
}

/// Checks the right to write tokens, since both operations decide which tokens exist, and reads a
/// flag.
fn permitted(call: &Call<'_>, flag: &str) -> Result<bool, Failure> {
    call.permit(Resource::Acl, "", Level::Write)?;
    Ok(call.is_on(flag))
}

async fn promote(call: &Call<'_>) -> Result<Response, Failure> {
    let force = permitted(call, "force")?;
    let replication = call.api.replication.clone();
    // A client that leaves must not interrupt the handover.
    let promoted = tokio::spawn(async move { replication.promote(force).await }).await;
    // The task ends early only with the runtime, or by a panic, which is reported by itself.
    let promotion = promoted
        .map_err(|_task_ended| callboard_cluster::Error::Stopping)?
        .map_err(Failure::Refused)?;
    Ok(reply::json(&promotion, call.pretty()))
}

async fn follow(call: &Call<'_>) -> Result<Response, Failure> {
    let discards = permitted(call, "discard")?;
    let replication = &call.api.replication;
    if let Some(primary) = call.params.filled("primary") {
        replication
            .name_primary(&primary.to_ascii_lowercase())
            .await?;
    }
    if !replication.is_secondary() {
        return Err(Failure::BadRequest(
            "this datacenter is the primary".to_owned(),
        ));
    }
    let followed = if discards {
        replication.discard_own_entries().await
    } else {
        replication.check().await
    };
    followed.map(|()| reply::empty()).map_err(Failure::Refused)
}

async fn expel(call: &Call<'_>, is_expelled: bool) -> Result<Response, Failure> {
    call.permit(Resource::Acl, "", Level::Write)?;
    let datacenter = call.argument("Missing datacenter")?.to_ascii_lowercase();
    call.api
        .replication
        .set_expelled(&datacenter, is_expelled)
        .await?;
    Ok(reply::empty())
}
