//! `/v1/status/…`, `/metrics` and the web console.

use std::time::Duration;

use callboard_cluster::tls::first_to_expire;
use callboard_common::responses::quorum::Quorum;
use callboard_diagnosis::problems;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::Consistency;
use callboard_proto::prometheus;
use http::HeaderValue;
use http::header::CONTENT_TYPE;

use crate::api::Api;
use crate::request::call::Call;
use crate::response::body::ResponseBody;
use crate::response::reply::{self, Failure, Response};
use crate::route::schema::*;
use crate::route::{Mark, Right, Route, get, ready};

/// How long a ready node may take to catch up. Probes of Kubernetes give up after one second.
const CATCH_UP_MAX: Duration = Duration::from_millis(900);

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/status/leader",
        "Show the address of the leader",
        |call| ready(leader(call)),
    )
    .returns(schema_of::<String>())
    .of_status(),
    get(
        "/v1/status/peers",
        "List the addresses of the voters",
        |call| ready(peers(call)),
    )
    .returns(schema_of::<Vec<String>>())
    .of_status(),
    get(
        "/v1/status/quorum",
        "Show the id of the cluster, and which voters respond",
        |call| Box::pin(quorum(call)),
    )
    .returns(schema_of::<Quorum>())
    .marked(Mark::Extension)
    .of_status(),
    get(
        "/v1/status/ready",
        "Tell whether this node knows a leader and has caught up",
        |call| Box::pin(readiness(call)),
    )
    .returns(schema_of::<Readiness>())
    .also(&["503"])
    .marked(Mark::Extension)
    .of_status(),
    get(
        "/metrics",
        "Show this node's metrics as Prometheus text",
        |call| Box::pin(metrics(call)),
    )
    .local()
    .returns(Body::Text)
    .of_status()
    .needs(Right::Agent(Level::Read)),
    get("/ui/{name}", "The web console", |call| ready(console(call)))
        .local()
        .returns(Body::Free("an HTML page or one of its files"))
        .of_status(),
];

/// Whether a node is ready for clients.
#[derive(serde::Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct Readiness {
    /// Whether the node knows a leader and has caught up with it, and as a server votes.
    ready: bool,
    /// Why it is not ready; otherwise empty.
    reason: &'static str,
}

async fn readiness(call: &Call<'_>) -> Result<Response, Failure> {
    let reason = why_not_ready(call.api).await;
    let mut response = reply::json(
        &Readiness {
            ready: reason.is_none(),
            reason: reason.unwrap_or(""),
        },
        call.pretty(),
    );
    if reason.is_some() {
        *response.status_mut() = http::StatusCode::SERVICE_UNAVAILABLE;
    }
    Ok(response)
}

/// The reason why the node should get no requests, if there is one.
pub async fn why_not_ready(api: &Api) -> Option<&'static str> {
    let cluster = &api.cluster;
    if api.stop.is_cancelled() || cluster.is_leaving() {
        return Some("this node is stopping");
    }
    if cluster.ensure_serving().is_err() {
        return Some("the registry of this server differs from the others");
    }
    if cluster.leader_address().is_empty() || cluster.is_cut_off() {
        return Some("no leader is known");
    }
    if cluster.local_member().is_server() && !cluster.is_voter(cluster.node_id()) {
        return Some("this server is not a voter yet");
    }

    // A read at the leader's index succeeds only when this node has applied that much.
    let read = tokio::time::timeout(CATCH_UP_MAX, cluster.query(Consistency::Leader)).await;
    (cluster.is_repairing() || !matches!(read, Ok(Ok(_))))
        .then_some("this node has not caught up with a leader")
}

fn console(call: &Call<'_>) -> Result<Response, Failure> {
    if !call.api.identity.console {
        return Err(Failure::NotFound(
            "The web console is disabled; ui_config.enabled=true enables it".to_owned(),
        ));
    }
    Ok(crate::console::respond(call.rest).map(ResponseBody::Whole))
}

fn leader(call: &Call<'_>) -> Result<Response, Failure> {
    Ok(reply::json(
        &call.api.cluster.leader_address(),
        call.pretty(),
    ))
}

fn peers(call: &Call<'_>) -> Result<Response, Failure> {
    Ok(reply::json(
        &call.api.cluster.voter_addresses(),
        call.pretty(),
    ))
}

/// Addresses need no permission, as in `/v1/status/peers`. Names need `node:read`.
async fn quorum(call: &Call<'_>) -> Result<Response, Failure> {
    let access = call.access()?;
    let Some(mut quorum) = call.api.cluster.quorum().await else {
        let text =
            "no server tells which voters respond: none can be reached, or the leader is too old";
        return Ok(reply::text(http::StatusCode::SERVICE_UNAVAILABLE, text));
    };

    let of_voters = quorum.voters.iter_mut().map(|it| &mut it.node);
    let of_foreign = quorum.foreign_servers.iter_mut().map(|it| &mut it.node);
    for name in of_voters.chain(of_foreign) {
        if !access.may(Resource::Node, name, Level::Read) {
            name.clear();
        }
    }
    Ok(reply::json(&quorum, call.pretty()))
}

async fn metrics(call: &Call<'_>) -> Result<Response, Failure> {
    call.api
        .telemetry
        .set_presences(call.api.checks.presences());
    let datacenters = if call.api.cluster.is_server() {
        callboard_node::datacenters::report::report(&call.api.copies, &call.api.replication)
    } else {
        Vec::new()
    };

    let found = super::problems::for_metrics(call.api.shared()?).await;
    let expiry = first_to_expire(&call.api.certificates).map(|certificate| certificate.not_after);
    let mut page = prometheus::Page::default();
    problems::write_metrics(&mut page, found.as_deref(), expiry);
    if call.api.cluster.is_leader() {
        callboard_node::telemetry::add_releases(&mut page, &call.api.cluster.registry());
    }

    let telemetry = &call.api.telemetry;
    telemetry.write(&mut page, &call.api.cluster, &datacenters);

    let mut response = reply::text(http::StatusCode::OK, page.into_text());
    response.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static(prometheus::CONTENT_TYPE),
    );
    Ok(response)
}
