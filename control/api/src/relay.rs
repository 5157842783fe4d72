//! On a client agent: which requests are forwarded to servers, with the caller's token.
//!
//! The leader handles every write that is not about this node, and requests for the certificates of the service mesh.
//! An agent without a copy of the registry forwards other reads too, except those about itself. An agent with a copy
//! serves them by the rules of the leader; without access control every node decides alike, and nothing is relayed.

use std::time::Duration;

use callboard_cluster::Error;
use callboard_proto::api::agent::NODE_PARAM;
use callboard_proto::api::meta::TOKEN;
use callboard_proto::api::query::{Params, escape};
use futures_util::{StreamExt as _, stream};
use http::header::{ACCEPT, CONNECTION, CONTENT_LENGTH, DATE, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderValue, Method, Request};
use http_body_util::BodyExt as _;

use crate::api::Api;
use crate::reply::{Failure, Response};
use crate::request::Call;
use crate::response_body::ResponseBody;
use crate::transfer;

/// The largest body of a relayed request except an archive, in bytes: the largest accepted limit for a value.
pub(crate) const BODY_MAX: usize = 2 * 1024 * 1024;
/// The route of archives, which are streamed.
pub(crate) const SNAPSHOT: &str = "/v1/snapshot";
/// How long the leader may take; after that the next summary is nearly due.
const LEADER_WAIT: Duration = Duration::from_secs(4);
/// How long a relayed restore may take.
const RESTORE_TIME_MAX: Duration = Duration::from_secs(3600);

/// The node that responds to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AnsweredBy {
    /// This node.
    ThisNode,
    /// The leader, by [`relay`].
    Leader,
    /// Any server, by [`crate::server_read::read`].
    Server,
}

/// The node that responds to a request to a route of this node.
pub(crate) fn answered_by(api: &Api, route: &str, method: &Method, params: &Params<'_>) -> AnsweredBy {
    if !api.cluster.observes() {
        return if is_for_leader(api, route, method) { AnsweredBy::Leader } else { AnsweredBy::ThisNode };
    }
    let own = &api.identity.node_name;
    let is_about_other = params.filled(NODE_PARAM).is_some_and(|node| !node.eq_ignore_ascii_case(own.as_str()));
    let is_own = (route.starts_with("/v1/agent/") && !route.starts_with("/v1/agent/connect/") && !is_about_other)
        || ["/v1/event/", "/v1/status/"].iter().any(|prefix| route.starts_with(prefix))
        || route == "/v1/openapi.json"
        || !route.starts_with("/v1/");
    // Only servers know other datacenters.
    let is_about_links = route == "/v1/agent/members" && matches!(params.get("wan"), Some("" | "1" | "true"));
    if is_own && !is_about_links {
        AnsweredBy::ThisNode
    } else if *method == Method::GET && !is_mesh(route) && route != SNAPSHOT {
        AnsweredBy::Server
    } else {
        AnsweredBy::Leader
    }
}

/// Whether a route concerns the certificates of the service mesh, which one node issues, or the rules of the mesh.
fn is_mesh(route: &str) -> bool {
    let mesh = ["/v1/agent/connect/", "/v1/connect/ca/", "/v1/connect/intentions/check", "/v1/discovery-chain/"];
    mesh.iter().any(|prefix| route.starts_with(prefix))
}

/// Whether the leader responds to a request to an agent with a copy of the registry.
fn is_for_leader(api: &Api, route: &str, method: &Method) -> bool {
    let writes = method != Method::GET && method != Method::OPTIONS;
    if (route == SNAPSHOT && writes) || route.contains("/datacenters") {
        // Only servers know the quota and the links.
        return api.cluster.is_agent();
    }
    (is_mesh(route) || writes && !route.starts_with("/v1/agent/"))
        && api.cluster.is_agent()
        && api.acl.is_leader_guarded()
}

impl Call<'_> {
    /// Awaits the response of another node. For a blocking query, the wait ends when this node stops.
    pub(crate) async fn ending_wait<T>(&self, response: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::select! {
            response = response => response,
            () = self.api.stop.cancelled(), if self.params.has("index") => Err(Error::Stopping),
        }
    }
}

/// Sends a request to the leader and returns its response. `target` is the path and the query as received.
pub(crate) async fn relay(call: &mut Call<'_>, method: Method, target: &str) -> Result<Response, Failure> {
    let invalid =
        |error: http::Error| Failure::BadRequest(format!("the request cannot be passed to the leader: {error}"));
    let token = call.api.acl.token_of(call.token.as_ref());
    let request = Request::builder()
        .method(method)
        .uri(format!("/internal/http{target}"))
        .header(TOKEN, token.reveal().as_bytes())
        .header(ACCEPT, HeaderValue::from_static(if call.accept_text { "text/plain" } else { "*/*" }));
    let mut response = if call.route == SNAPSHOT {
        let request =
            request.header(http::header::USER_AGENT, if call.is_go_client { crate::request::GO_CLIENT } else { "" });
        Box::pin(relay_archive(call, request.body(()).map_err(invalid)?)).await?
    } else {
        let request = request.body(call.body(BODY_MAX).await?).map_err(invalid)?;
        call.ending_wait(call.api.cluster.ask_leader_over_http(request)).await?.map(ResponseBody::Whole)
    };
    without_connection_headers(response.headers_mut());
    Ok(response)
}

/// Passes a request about the leader's memory to the leader.
pub(crate) async fn ask_leader(call: &mut Call<'_>, method: Method) -> Result<Response, Failure> {
    let target = format!("{}{}?{}", call.route, escape(call.rest), call.query);
    let answer = tokio::time::timeout(LEADER_WAIT, relay(call, method, &target)).await;
    answer.unwrap_or(Err(Failure::Cluster(Error::NoLeader)))
}

async fn relay_archive(call: &mut Call<'_>, request: Request<()>) -> Result<Response, Failure> {
    let cluster = &call.api.cluster;
    let patience = if request.method().is_safe() { transfer::IDLE_MAX } else { RESTORE_TIME_MAX };
    transfer::upload(call.body.as_mut(), |mut pieces| async move {
        let body = ResponseBody::download(stream::poll_fn(move |context| pieces.poll_recv(context)).map(Ok));
        let sent = cluster.stream_over_http(request.map(|()| body.boxed_unsync()));
        let late = |_| Failure::Refused(format!("the server did not respond within {patience:?}"));
        Ok(tokio::time::timeout(patience, sent).await.map_err(late)??.map(transfer::forwarded))
    })
    .await
}

/// Removes the headers that belong to the connection to a server.
pub(crate) fn without_connection_headers(headers: &mut HeaderMap) {
    for name in [CONNECTION, CONTENT_LENGTH, DATE, TRANSFER_ENCODING] {
        headers.remove(name);
    }
}
