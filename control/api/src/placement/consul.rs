//! Passes a request to Consul during a move, with the caller's token. Consul checks the
//! permissions.

use std::time::Duration;

use bytes::Bytes;
use callboard::http::ApiResponse;
use callboard::internal::ClientExt as _;
use callboard_proto::api::meta::INDEX;
use callboard_proto::api::session::SessionRequest;
use callboard_proto::bridge::{BRIDGE, FORWARDED, PARAMETER};
use callboard_proto::check::SERF_HEALTH;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, StatusCode};

use crate::consul_link::{ConsulLink, RESPONSE_TIMEOUT, unreachable};
use crate::placement::forward::{
    BODY_MAX, with_index_of_home, without, without_connection_headers,
};
use crate::read::wait::Wait;
use crate::request::call::Call;
use crate::response::reply::{self, Failure, Response};
use crate::route::{Bridged, Route};

/// The parameters that have their meaning only here.
const LOCAL: [&str; 8] = [
    "token",
    "dc",
    "datacenter",
    "index",
    "wait",
    "presence",
    "address",
    PARAMETER,
];
/// How long a blocking query waits at Consul before it asks again, so that others get a turn and a
/// server that hangs is left.
const TURN: Duration = Duration::from_secs(20);
/// How often a blocking query without a turn asks.
const POLL: Duration = Duration::from_secs(2);

/// Has Consul respond to a request.
pub(super) async fn forward(
    call: &mut Call<'_>,
    route: &Route,
    target: &str,
    link: &ConsulLink,
) -> Result<Response, Failure> {
    let sender = Sender {
        link,
        token: token(call, link),
    };
    let mut target = without(target, &LOCAL);
    if !route.writes() {
        return Ok(response(read(call, &sender, &target).await?));
    }

    if route.bridged == Bridged::Copied {
        // The caller's `?cas` is an index of this cluster's copy, not one of Consul.
        let sender = &sender;
        let read = |path: String| async move {
            // The copy lacks the empty fields that Consul adds.
            let entry = serde_json::from_slice(&sender.get(&path, Duration::ZERO).await?.body)
                .unwrap_or_default();
            Ok(reply::encode(&callboard_migrate::pruned(&entry), false))
        };
        target = with_index_of_home(call, &target, read).await?;
    }

    let mut body = call.body(BODY_MAX).await?;
    if route.bridged == Bridged::NewSession {
        body = on_mirror(call, &body)?;
    }
    let method = route.method.parse().expect("routes declare valid methods");
    Ok(response(
        sender.send(method, &target, body, Duration::ZERO).await?,
    ))
}

struct Sender<'a> {
    link: &'a ConsulLink,
    token: String,
}

impl Sender<'_> {
    async fn get(&self, target: &str, wait: Duration) -> Result<ApiResponse, Failure> {
        self.send(Method::GET, target, Bytes::new(), wait).await
    }

    async fn send(
        &self,
        method: Method,
        target: &str,
        body: Bytes,
        wait: Duration,
    ) -> Result<ApiResponse, Failure> {
        let sent = self
            .link
            .client()
            .await?
            .request_as(&self.token, method, target, body, wait + RESPONSE_TIMEOUT)
            .await;
        sent.map_err(|error| unreachable(&error))
    }
}

/// The token to send to Consul: the caller's, or the bridge's for the operator of the move.
fn token(call: &Call<'_>, link: &ConsulLink) -> String {
    let accessor = call.access().ok().and_then(|access| access.accessor());
    let is_operator = accessor.as_deref() == link.state.operator.as_deref();
    let of_bridge = link
        .state
        .consul
        .as_ref()
        .and_then(|consul| consul.token.clone())
        .filter(|_| is_operator);
    of_bridge.unwrap_or_else(|| {
        call.api
            .acl
            .token_of(call.token.as_ref())
            .reveal()
            .to_string()
    })
}

/// Reads from Consul, and blocks there if the caller asks for it. The first request does not block,
/// because the caller's index may be one of Callboard's.
async fn read(call: &Call<'_>, sender: &Sender<'_>, target: &str) -> Result<ApiResponse, Failure> {
    let options = call.read_options()?;
    let mut latest = sender.get(target, Duration::ZERO).await;
    let Some(seen) = options.index.map(|index| index.to_string()) else {
        return latest;
    };

    let changed = async {
        while latest
            .as_ref()
            .is_ok_and(|response| response.header(INDEX) == Some(&seen))
        {
            // Only a limited number of reads may block at Consul. The others poll.
            latest = match tokio::time::timeout(POLL, sender.link.waits.acquire()).await {
                Ok(_turn) => {
                    sender
                        .get(
                            &format!("{target}&index={seen}&wait={}s", TURN.as_secs()),
                            TURN,
                        )
                        .await
                }
                Err(_) => sender.get(target, Duration::ZERO).await,
            };
        }
    };
    Wait::begin(call.api, options.wait).until(changed).await;
    latest
}

/// Rewrites the body of a new session for Consul. A node that has moved to Callboard exists there
/// only as a mirror, which has a check of the bridge in place of `serfHealth`.
fn on_mirror(call: &mut Call<'_>, body: &[u8]) -> Result<Bytes, Failure> {
    let mut session: SessionRequest = call.decode_or_default(body)?;
    call.stay_in(&std::mem::take(&mut session.datacenter))?;
    let row = session
        .clone()
        .validate("", call.asked_node(), Duration::ZERO)
        .map_err(|error| Failure::Refused(error.0))?;

    // A node that is a mirror here is a real one in Consul.
    let health = if call.api.is_mirror(&row.node) {
        SERF_HEALTH
    } else {
        BRIDGE
    };
    let checks = row.node_checks.iter().map(|id| {
        if id.as_str() == SERF_HEALTH {
            health
        } else {
            id.as_str()
        }
    });

    session.node = row.node.to_string();
    session.node_checks = Some(checks.map(str::to_owned).collect());
    session.checks = None;
    Ok(reply::encode(&session, false))
}

/// Turns Consul's response into this node's. An error text says where it comes from.
fn response(answer: ApiResponse) -> Response {
    let ApiResponse {
        status,
        mut headers,
        mut body,
        ..
    } = answer;

    let is_json = headers
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind == "application/json");
    if !status.is_success() && status != StatusCode::NOT_FOUND && !is_json {
        body = [
            body.trim_ascii_end(),
            b" (from Consul, which has this data during the move)",
        ]
        .concat()
        .into();
    }

    without_connection_headers(&mut headers);
    headers.insert(FORWARDED, HeaderValue::from_static("consul"));
    let mut response = reply::bytes(body);
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    response
}
