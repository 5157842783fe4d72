//! `/v1/xds/rejections`: the configuration that Envoy and gRPC clients have rejected, at this node
//! and at all servers.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use callboard_cluster::acl::Secret;
use callboard_cluster::{Cluster, MemberStatus};
use callboard_common::responses::xds::{Rejection, RejectionReport};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::meta::{FILTERED_BY_ACLS, TOKEN};
use futures_util::future::join_all;
use http::Request;

use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json, mark_filtered};
use crate::route::schema::*;
use crate::route::{Mark, Route, get};

const PATH: &str = "/v1/xds/rejections";
/// How long another server may take.
const SERVER_WAIT: Duration = Duration::from_secs(2);

const LOCAL: &[Parameter] = &[parameter(
    "local",
    "Do not ask the other servers",
    Value::Flag,
)];

pub(crate) const ROUTES: &[Route] = &[get(
    "/v1/xds/rejections",
    "List the configuration that xDS clients have rejected",
    |call| Box::pin(read(call)),
)
.with(&[LOCAL])
.returns(schema_of::<RejectionReport>())
.marked(Mark::Extension)];

async fn read(call: &mut Call<'_>) -> Result<Response, Failure> {
    call.read_options()?;
    let access = call.access()?;
    let mut report = RejectionReport {
        rejections: call.api.telemetry.xds().rejections.list(),
        ..Default::default()
    };

    // A reason can quote the rules of any service.
    report
        .rejections
        .retain(|_| access.allows(Resource::Operator, "", Level::Read));
    let mut is_filtered = access.left_out();
    if !call.params.has("local") {
        is_filtered |= add_other_servers(call, &mut report).await;
    }

    let mut response = json(&report, call.pretty());
    if is_filtered {
        mark_filtered(&mut response);
    }
    Ok(response)
}

/// Adds the rejections at the other living servers to a report, or why a server did not tell them.
/// Returns whether one of them left some out.
async fn add_other_servers(call: &Call<'_>, report: &mut RejectionReport) -> bool {
    let cluster = &call.api.cluster;
    let members = cluster.members();
    let others: Vec<_> = members
        .iter()
        .filter(|member| member.status == MemberStatus::Alive)
        .map(|member| &member.info)
        .filter(|info| info.is_server() && info.name != cluster.local_member().name)
        .collect();

    let token = call.api.acl.token_of(call.token.as_ref());
    let requests: Vec<_> = others
        .iter()
        .map(|server| ask(cluster, server.rpc, &token))
        .collect();
    let responses = join_all(requests).await;

    let mut is_filtered = false;
    for (server, response) in others.iter().zip(responses) {
        match response {
            Ok((rejections, filtered)) => {
                report.rejections.extend(rejections);
                is_filtered |= filtered;
            }
            Err(reason) => drop(report.unknown.insert(server.name.clone(), reason)),
        }
    }
    is_filtered
}

/// Returns the rejections at a server, and whether it left some out.
async fn ask(
    cluster: &Cluster,
    server: SocketAddr,
    token: &Secret,
) -> Result<(Vec<Rejection>, bool), String> {
    let request = Request::get(format!("/internal/http{PATH}?local&stale"))
        .header(TOKEN, token.reveal().as_bytes());
    let request = request
        .body(Bytes::new())
        .map_err(|error| error.to_string())?;
    let response = cluster
        .ask_peer_over_http(server, request, SERVER_WAIT)
        .await
        .map_err(|error| error.to_string())?;
    if !response.status().is_success() {
        return Err(format!("status {}", response.status()));
    }
    let report: RejectionReport =
        serde_json::from_slice(response.body()).map_err(|error| error.to_string())?;
    Ok((
        report.rejections,
        response.headers().contains_key(FILTERED_BY_ACLS),
    ))
}
