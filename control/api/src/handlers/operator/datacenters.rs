//! `/v1/operator/datacenters…`: the state of links, and the choice of the primary.

use callboard_node::datacenter_report::{DatacenterReport, report};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::parse_bool;

use crate::reply::{self, Failure, Response};
use crate::request::Call;
use crate::route::{Route, get, put};
use crate::route_schema::*;

pub(crate) const ROUTES: &[Route] = &[
    Route {
        path: "/v1/operator/datacenters",
        operations: &[get("List the datacenters with links, copies and replication", |call| {
            Box::pin(std::future::ready(list(call)))
        })
        .returns(schema_of::<Vec<DatacenterReport>>())
        .extension()],
    },
    Route {
        path: "/v1/operator/datacenters/promote",
        operations: &[put("Make this datacenter the primary", |call| Box::pin(promote(call)))
            .with(&[&[parameter("force", "Also if the present primary does not hand over", Value::Bool)]])
            .accepts(Body::Empty)
            .returns(Body::Empty)
            .extension()],
    },
    Route {
        path: "/v1/operator/datacenters/follow",
        operations: &[put("Check that this datacenter can replicate the primary", |call| Box::pin(follow(call)))
            .with(&[&[parameter("discard", "Replace its own global entries by those of the primary", Value::Bool)]])
            .accepts(Body::Empty)
            .returns(Body::Empty)
            .extension()],
    },
];

fn list(call: &Call<'_>) -> Result<Response, Failure> {
    call.permit(Resource::Operator, "", Level::Read)?;
    Ok(reply::json(&report(&call.api.copies, &call.api.replication), call.pretty()))
}

/// Checks the permissions, since both operations decide which tokens exist, and reads a flag.
fn permitted(call: &Call<'_>, flag: &str) -> Result<bool, Failure> {
    call.permit(Resource::Operator, "", Level::Write)?;
    call.permit(Resource::Acl, "", Level::Write)?;
    Ok(call.params.get(flag).is_some_and(|value| value.is_empty() || parse_bool(value) == Some(true)))
}

async fn promote(call: &Call<'_>) -> Result<Response, Failure> {
    let (force, replication) = (permitted(call, "force")?, call.api.replication.clone());
    // A client that leaves must not interrupt the handover.
    let promoted = tokio::spawn(async move { replication.promote(force).await }).await;
    promoted.map_err(|_| callboard_cluster::Error::Stopping)?.map_err(Failure::Refused)?;
    Ok(reply::empty())
}

async fn follow(call: &Call<'_>) -> Result<Response, Failure> {
    let (discards, replication) = (permitted(call, "discard")?, &call.api.replication);
    if !replication.is_secondary() {
        return Err(Failure::BadRequest("this datacenter is the primary".to_owned()));
    }
    let followed = if discards { replication.discard_own_entries().await } else { replication.check().await };
    followed.map(|()| reply::empty()).map_err(Failure::Refused)
}
