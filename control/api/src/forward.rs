//! Forwards a request to another datacenter, with the caller's token. That datacenter decides about the permissions.
//!
//! A client agent leaves it to a server. A request is sent once, and only a global write is forwarded a second time.

use std::time::Duration;

use callboard_cluster::links::{LinkBody, LinkError, whole_body};
use callboard_proto::api::meta::TOKEN;
use callboard_proto::api::query::Consistency;
use futures_util::{StreamExt as _, stream};
use http::header::ACCEPT;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt as _;

use crate::api::Api;
use crate::relay::{BODY_MAX, SNAPSHOT, relay, without_connection_headers};
use crate::reply::{self, Failure, Response};
use crate::request::{Call, FromLink};
use crate::response_body::ResponseBody;
use crate::{server_read, transfer};

/// The header with the node whose client sent the request.
pub(crate) const ASKED_NODE: &str = "x-callboard-asked-node";
/// The header that marks a global write, and that of its response with the index which replication has to reach.
pub(crate) const FOR_PRIMARY: &str = "x-callboard-for-primary";
pub(crate) const GLOBAL_INDEX: &str = "x-callboard-global-index";
/// For how long a datacenter without a leader is expected to elect one. Afterwards its requests fail at once.
const ELECTION: Duration = Duration::from_secs(2);

/// Returns the response of a datacenter. `target` is the path and the query as received.
pub(crate) async fn forward(
    call: &mut Call<'_>,
    datacenter: &str,
    method: Method,
    target: &str,
) -> Result<Response, Failure> {
    let cluster = &call.api.cluster;
    if call.link.is_some() {
        Err(Failure::Datacenter)
    } else if cluster.observes() && method == Method::GET && call.route != SNAPSHOT {
        server_read::read(call, target).await
    } else if cluster.is_agent() {
        relay(call, method, target).await
    } else {
        over_link(call, datacenter, Request::builder().method(method).uri(target)).await
    }
}

/// Has the primary make a global write, and waits until this server shows it.
pub(crate) async fn to_primary(call: &mut Call<'_>, method: Method, target: &str) -> Result<Response, Failure> {
    let (api, primary) = (call.api, call.api.links.primary());
    if call.link == Some(FromLink::ForPrimary) {
        return Err(Failure::NotPrimary);
    }
    if api.cluster.is_agent() {
        return relay(call, method, target).await;
    }
    if call.params.filled("cas").is_some_and(|index| index != "0") {
        return Err(Failure::BadRequest(format!(
            "each datacenter has its own indexes; for cas, read and write with dc={primary}"
        )));
    }
    if api.cluster.registry().primary().is_none() {
        // Otherwise the write would succeed without any effect here.
        api.replication.check().await.map_err(Failure::Refused)?;
    }
    let mut response =
        over_link(call, &primary, Request::builder().method(method).uri(target).header(FOR_PRIMARY, "1")).await?;
    let index = response.headers_mut().remove(GLOBAL_INDEX).and_then(|index| index.to_str().ok()?.parse().ok());
    if let Some(index) = index.filter(|_| response.status().is_success()) {
        api.replication.caught_up(index).await;
    }
    Ok(response)
}

async fn over_link(call: &mut Call<'_>, datacenter: &str, head: http::request::Builder) -> Result<Response, Failure> {
    let api = call.api;
    let status = api.links.status(datacenter).ok_or(Failure::Datacenter)?;
    let is_stale = head.method_ref() == Some(&Method::GET) && call.read_options()?.consistency == Consistency::Stale;
    let needs_leader =
        !is_stale && !["/v1/status/", "/v1/operator/raft/"].iter().any(|own| call.route.starts_with(own));
    if needs_leader && status.connected.is_some() && status.leaderless > Some(ELECTION) {
        return Err(Failure::Refused("rpc error making call: No cluster leader".to_owned()));
    }
    let head = head
        .header(TOKEN, api.acl.token_of(call.token.as_ref()).reveal().as_bytes())
        .header(ASKED_NODE, call.asked_node().as_str().as_bytes())
        .header(ACCEPT, if call.accept_text { "text/plain" } else { "*/*" })
        .header(http::header::USER_AGENT, if call.is_go_client { crate::request::GO_CLIENT } else { "" })
        .body(())
        .map_err(|error| Failure::BadRequest(format!("the request cannot be forwarded: {error}")))?;
    if call.route != SNAPSHOT {
        let body = whole_body(call.body(BODY_MAX).await?);
        return send(api, datacenter, head.map(|()| body), false).await;
    }
    transfer::upload(call.body.as_mut(), |mut pieces| {
        let body = ResponseBody::download(stream::poll_fn(move |context| pieces.poll_recv(context)).map(Ok));
        send(api, datacenter, head.map(|()| body.boxed_unsync()), true)
    })
    .await
}

async fn send(api: &Api, datacenter: &str, request: Request<LinkBody>, streams: bool) -> Result<Response, Failure> {
    let exchange = async {
        let mut response = match streams {
            true => api.links.send(datacenter, request).await?.map(transfer::forwarded),
            false => api.links.fetch(datacenter, request).await?.map(ResponseBody::Whole),
        };
        without_connection_headers(response.headers_mut());
        Ok(response)
    };
    match api.stop.run_until_cancelled(exchange).await.ok_or(callboard_cluster::Error::Stopping)? {
        Ok(response) => Ok(response),
        Err(error @ LinkError::Busy) => Ok(reply::text(StatusCode::TOO_MANY_REQUESTS, error.to_string())),
        Err(error) => Err(Failure::Refused(error.to_string())),
    }
}
