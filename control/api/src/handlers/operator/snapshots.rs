//! `/v1/operator/snapshots`: the state of the leader's scheduled snapshots.

use callboard_node::scheduled_snapshots::SnapshotReport;
use callboard_proto::acl::{Level, Resource};
use http::Method;

use crate::relay::ask_leader;
use crate::reply::{Failure, Response, json};
use crate::request::Call;
use crate::route::{Route, get};
use crate::route_schema::schema_of;

pub(crate) const ROUTES: &[Route] = &[Route {
    path: "/v1/operator/snapshots",
    operations: &[get("Show the last scheduled snapshot", |call| Box::pin(report(call)))
        .extension()
        .returns(schema_of::<SnapshotReport>())],
}];

async fn report(call: &mut Call<'_>) -> Result<Response, Failure> {
    call.permit(Resource::Operator, "", Level::Read)?;
    if !call.api.cluster.is_leader() {
        return ask_leader(call, Method::GET).await;
    }
    Ok(json(&call.api.snapshots.report().await, call.pretty()))
}
