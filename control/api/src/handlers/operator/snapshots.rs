//! `/v1/operator/snapshots`: the state of the leader's scheduled snapshots.

use callboard_proto::acl::{Level, Resource};

use callboard_common::responses::snapshots::SnapshotReport;

use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::schema_of;
use crate::route::{Host, Mark, Right, Route, get};

pub(crate) const ROUTES: &[Route] = &[get(
    "/v1/operator/snapshots",
    "Show the last scheduled snapshot",
    |call| Box::pin(report(call)),
)
.marked(Mark::Extension)
.returns(schema_of::<SnapshotReport>())
.on(Host::Leader)
.needs(Right::Global(Resource::Operator, Level::Read))];

async fn report(call: &mut Call<'_>) -> Result<Response, Failure> {
    Ok(json(&call.api.snapshots.report().await, call.pretty()))
}
