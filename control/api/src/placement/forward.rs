//! Passes a request to the leader or to another datacenter, with the caller's token. The receiver
//! checks the permissions.

use std::time::Duration;

use bytes::Bytes;
use callboard_cluster::Error;
use callboard_cluster::links::{Body, LinkError, whole_body};
use callboard_proto::api::meta::TOKEN;
use callboard_proto::api::query::Consistency;
use futures_util::{StreamExt as _, stream};
use http::header::{
    ACCEPT, CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, DATE, TRANSFER_ENCODING, USER_AGENT,
};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use tokio::time::timeout;

use crate::api::Api;
use crate::placement::home_index::index_of_home;
use crate::request::call::{Call, GO_CLIENT};
use crate::request::transfer;
use crate::response::body::ResponseBody;
use crate::response::reply::{self, Failure, Response};
use crate::route::{Host, Mark, Route};

/// The header with the node whose client sent the request.
pub(crate) const ASKED_NODE: &str = "x-callboard-asked-node";
/// The header that marks a global write, and that of its response with the index which replication
/// has to reach.
pub(crate) const FOR_PRIMARY: &str = "x-callboard-for-primary";
pub(crate) const GLOBAL_INDEX: &str = "x-callboard-global-index";
/// The beginning of a target at the port between nodes.
pub(crate) const BETWEEN_NODES: &str = "/internal/http";
/// The largest forwarded body except an archive, in bytes: the largest accepted limit for a value.
pub(super) const BODY_MAX: usize = 2 * 1024 * 1024;
/// How long the leader may take to respond from its memory; after that the next traffic summary is
/// nearly due.
const LEADER_WAIT: Duration = Duration::from_secs(4);
/// How long a forwarded restore may take.
const RESTORE_TIME_MAX: Duration = Duration::from_secs(3600);
/// For how long a datacenter without a leader is expected to elect one. Afterwards its requests
/// fail at once.
const ELECTION: Duration = Duration::from_secs(2);

/// Builds the method, URI and headers with which a request is forwarded to another node. `target`
/// is its path and query.
pub(crate) fn head(call: &Call<'_>, route: &Route, target: &str) -> Result<Request<()>, Failure> {
    // The token is resolved here, so that this node's default token applies, not the receiver's.
    let mut head = Request::builder()
        .method(route.method)
        .uri(target)
        .header(
            TOKEN,
            call.api
                .acl
                .token_of(call.token.as_ref())
                .reveal()
                .as_bytes(),
        )
        .header(ASKED_NODE, call.asked_node().as_str().as_bytes())
        .header(
            ACCEPT,
            if call.accept_text {
                "text/plain"
            } else {
                "*/*"
            },
        )
        .header(USER_AGENT, if call.is_go_client { GO_CLIENT } else { "" });

    if let Some(cache_control) = &call.cache_control {
        head = head.header(CACHE_CONTROL, cache_control.clone());
    }
    // A read can depend on the client's address, as a prepared query sorted by distance does.
    if let Some(from) = call.from.filter(|_| !route.writes()) {
        head = head.header("x-forwarded-for", from.to_string());
    }
    head.body(())
        .map_err(|error| Failure::BadRequest(format!("the request cannot be forwarded: {error}")))
}

/// Has the leader respond. If it cannot be reached, the route's fallback does, if there is one.
pub(crate) async fn to_leader(
    call: &mut Call<'_>,
    route: &Route,
    target: &str,
) -> Result<Response, Failure> {
    let head = head(call, route, &format!("{BETWEEN_NODES}{target}"))?;
    let time_limit = if route.host == Host::Leader {
        LEADER_WAIT
    } else {
        Duration::MAX
    };
    let response = timeout(time_limit, send(call, route, None, head))
        .await
        .unwrap_or(Err(Error::NoLeader.into()));
    match (response, route.fallback) {
        (Err(Failure::Cluster(_)), Some(fallback)) => Ok(fallback(call)),
        (response, _) => response,
    }
}

pub(crate) async fn to_datacenter(
    call: &mut Call<'_>,
    route: &Route,
    datacenter: &str,
    target: &str,
) -> Result<Response, Failure> {
    let head = head(call, route, target)?;
    send(call, route, Some(datacenter), head).await
}

/// Forwards a write of data that all datacenters share to the primary datacenter, and waits until
/// replication has brought it back to this server.
pub(crate) async fn to_primary(
    call: &mut Call<'_>,
    route: &Route,
    target: &str,
) -> Result<Response, Failure> {
    let api = call.api;
    let primary = api.links.primary();
    check_replication(api, route, &primary).await?;

    // The caller's `?cas` is an index of this datacenter, so the primary's is looked up.
    // The look-up has the headers of the request, and so its token.
    let lookup = head(call, route, target)?;
    let read = |path| read_in(api, &primary, lookup, path);
    let target = with_index_of_home(call, target, read).await?;

    let mut head = head(call, route, &target)?;
    head.headers_mut()
        .insert(FOR_PRIMARY, HeaderValue::from_static("1"));
    let mut response = send(call, route, Some(&primary), head).await?;

    // The caller must be able to read its write at this server.
    let index = response
        .headers_mut()
        .remove(GLOBAL_INDEX)
        .and_then(|index| index.to_str().ok()?.parse().ok());
    if let Some(index) = index.filter(|_| response.status().is_success()) {
        api.replication.caught_up(index).await;
    }
    Ok(response)
}

/// Reads `path` in another datacenter, with the headers of `request`.
async fn read_in(
    api: &Api,
    datacenter: &str,
    mut request: Request<()>,
    path: String,
) -> Result<Bytes, Failure> {
    *request.method_mut() = Method::GET;
    *request.uri_mut() = path
        .try_into()
        .map_err(|_uri_too_long| Failure::BadRequest("the name is too long".to_owned()))?;

    let response = api
        .links
        .fetch(datacenter, request.map(|()| whole_body("")))
        .await;
    Ok(response
        .map_err(|error| Failure::Refused(error.to_string()))?
        .into_body())
}

/// Refuses a global write while replication does not work: it would succeed in the primary without
/// any effect here.
async fn check_replication(api: &Api, route: &Route, primary: &str) -> Result<(), Failure> {
    let is_behind = api.replication.status().failure.is_some() && route.writes();
    if api.cluster.registry().primary().is_some() && !is_behind {
        return Ok(());
    }

    api.replication.check().await.map_err(|reason| {
        match api.links.status(primary).and_then(|link| link.connected) {
            Some(_) => Failure::Refused(format!(
                "{reason}; to write only in the primary, name the datacenter {primary}"
            )),
            None => Failure::Refused(reason),
        }
    })
}

/// A target without these parameters. It has a question mark, so that others can be appended with
/// `&`.
pub(super) fn without(target: &str, names: &[&str]) -> String {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let is_kept = |pair: &&str| !names.contains(&pair.split('=').next().unwrap_or_default());
    format!(
        "{path}?{}",
        query
            .split('&')
            .filter(is_kept)
            .collect::<Vec<_>>()
            .join("&")
    )
}

/// Returns `target` with its `?cas` translated for the cluster from which `read` fetches a path.
pub(super) async fn with_index_of_home<F: Future<Output = Result<Bytes, Failure>>>(
    call: &mut Call<'_>,
    target: &str,
    read: impl FnOnce(String) -> F,
) -> Result<String, Failure> {
    Ok(match index_of_home(call, read).await? {
        Some(index) => format!("{}&cas={index}", without(target, &["cas"])),
        None => target.to_owned(),
    })
}

/// Forwards a request, without retries: to the datacenter that `link` names, or else to the leader.
/// `head` has its method, URI and headers, and the body is taken from `call`.
async fn send(
    call: &mut Call<'_>,
    route: &Route,
    link: Option<&str>,
    head: Request<()>,
) -> Result<Response, Failure> {
    let api = call.api;
    if let Some(datacenter) = link {
        check_link(call, route, datacenter)?;
    }

    let mut response = if route.is(Mark::Archive) {
        // An archive may not fit into memory, so it is streamed.
        let sent = transfer::upload(call.body.as_mut(), |mut pieces| {
            let body = ResponseBody::download(
                stream::poll_fn(move |context| pieces.poll_recv(context)).map(Ok),
            );
            send_archive(api, link, head.map(|()| body.boxed_unsync()))
        });
        Box::pin(sent).await?
    } else {
        let body = call.body(BODY_MAX).await?;
        let request = head.map(|()| body);
        match link {
            Some(name) => {
                over_link(
                    api,
                    api.links.fetch(name, request.map(whole_body)),
                    ResponseBody::Whole,
                )
                .await?
            }
            None => ending_wait(call, api.cluster.ask_leader_over_http(request))
                .await?
                .map(ResponseBody::Whole),
        }
    };

    without_connection_headers(response.headers_mut());
    Ok(response)
}

/// Refuses a request for an unknown datacenter, or one that needs a leader which the datacenter has
/// lacked for longer than an election takes.
fn check_link(call: &Call<'_>, route: &Route, datacenter: &str) -> Result<(), Failure> {
    let status = call
        .api
        .links
        .status(datacenter)
        .ok_or(Failure::Datacenter)?;
    let is_stale = !route.writes() && call.read_options()?.consistency == Consistency::Stale;
    let lacks_leader = status.connected.is_some() && status.leaderless > Some(ELECTION);
    if lacks_leader && !is_stale && !route.is(Mark::Leaderless) {
        return Err(Failure::Refused(
            "rpc error making call: No cluster leader".to_owned(),
        ));
    }
    Ok(())
}

async fn send_archive(
    api: &Api,
    link: Option<&str>,
    request: Request<Body>,
) -> Result<Response, Failure> {
    if let Some(datacenter) = link {
        return over_link(
            api,
            api.links.send(datacenter, request),
            transfer::forwarded,
        )
        .await;
    }
    let time_limit = if request.method().is_safe() {
        transfer::IDLE_MAX
    } else {
        RESTORE_TIME_MAX
    };
    let late = |_| Failure::Refused(format!("the server did not respond within {time_limit:?}"));
    Ok(timeout(time_limit, api.cluster.stream_over_http(request))
        .await
        .map_err(late)??
        .map(transfer::forwarded))
}

/// Awaits an exchange over a link, until this node stops. A busy link becomes status 429.
async fn over_link<B>(
    api: &Api,
    exchange: impl Future<Output = Result<http::Response<B>, LinkError>>,
    body: fn(B) -> ResponseBody,
) -> Result<Response, Failure> {
    match api
        .stop
        .run_until_cancelled(exchange)
        .await
        .ok_or(Error::Stopping)?
    {
        Ok(response) => Ok(response.map(body)),
        Err(error @ LinkError::Busy) => Ok(reply::text(
            StatusCode::TOO_MANY_REQUESTS,
            error.to_string(),
        )),
        Err(error) => Err(Failure::Refused(error.to_string())),
    }
}

/// Awaits the response of another node. For a blocking query, the wait ends when this node stops.
pub(crate) async fn ending_wait<T>(
    call: &Call<'_>,
    response: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::select! {
        response = response => response,
        () = call.api.stop.cancelled(), if call.params.has("index") => Err(Error::Stopping),
    }
}

/// Removes the headers that belong to the connection to a server.
pub(crate) fn without_connection_headers(headers: &mut HeaderMap) {
    for name in [CONNECTION, CONTENT_LENGTH, DATE, TRANSFER_ENCODING] {
        headers.remove(name);
    }
}
