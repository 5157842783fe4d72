//! Passes a heartbeat from a server without a leader to a server that has one.
//!
//! The leader keeps the TTL timers, and would let the check expire. The SDK moves to another server
//! by itself, but Consul's clients know only one.

use std::time::Duration;

use callboard_proto::api::agent::NODE_PARAM;
use callboard_proto::api::meta::TOKEN;
use callboard_proto::api::query::escape;
use http::Request;
use tracing::debug;

use super::forward::BETWEEN_NODES;
use crate::request::call::Call;

/// How long each server may take, and how many are tried. The client is waiting.
const RESPONSE_MAX: Duration = Duration::from_millis(750);
const SERVERS_MAX: usize = 2;

/// Repeats the request at another server, for the node of this one. If none takes it, this node
/// still has the status, and writes it once it has a leader.
pub(crate) async fn pass_on(call: &Call<'_>) {
    let api = call.api;
    let target = format!(
        "{BETWEEN_NODES}{}{}?{NODE_PARAM}={}&{}",
        call.route,
        escape(call.rest),
        escape(api.identity.node_name.as_str()),
        call.query
    );
    let token = api.acl.token_of(call.token.as_ref());

    for server in api
        .cluster
        .servers_with_leader()
        .into_iter()
        .take(SERVERS_MAX)
    {
        let request = Request::put(&target).header(TOKEN, token.reveal().as_bytes());
        let Ok(request) = request.body(call.received.clone()) else {
            return debug!("a heartbeat is too long to be passed on");
        };

        let sent = api
            .cluster
            .ask_peer_over_http(server, request, RESPONSE_MAX);
        match sent.await.map(|response| response.status()) {
            Ok(status) if status.is_success() => return,
            Ok(status) => debug!(%server, %status, "a server refused a heartbeat"),
            Err(error) => debug!(
                error = &error as &dyn std::error::Error,
                "passing a heartbeat on failed"
            ),
        }
    }
}
