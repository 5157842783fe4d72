//! Passes a request on to the leader, for a node that cannot reach the leader itself.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{HeaderValue, StatusCode};

use crate::handle::Cluster;
use crate::rpc::access_control::Agent;
use crate::rpc::{
    AGENT, Lane, RequestError, RpcError, add_token, encode_result, message, successful,
};
use crate::write::leader_forwarding::FORWARD_MAX;

/// Returns the leader's response. The leader checks the permissions of a client agent, as if that
/// had sent the request. The request takes no further detour, so it cannot go round in circles.
pub(super) async fn to_leader(
    cluster: &Cluster,
    leader: SocketAddr,
    agent: Option<Agent>,
    path: &str,
    body: Bytes,
) -> Result<Vec<u8>, (StatusCode, String)> {
    let sent = async {
        let mut request = message(leader, path, body)?;
        if let Some(Agent { name, token }) = agent {
            // Without a name, it is still a client agent.
            let name =
                HeaderValue::from_bytes(name.as_bytes()).unwrap_or(HeaderValue::from_static(""));
            request.headers_mut().insert(AGENT, name);
            add_token(leader, token.as_ref(), request.headers_mut())?;
        }
        let client = &cluster.forwarder.client;
        let response = client.request_directly(leader, Lane::General, request, FORWARD_MAX);
        successful(leader, response.await?)
    };

    // Each failure reaches the sender as the one that it would have had itself.
    let error = match sent.await {
        Ok(response) => return Ok(response.to_vec()),
        Err(error) => error,
    };
    let reason = error.to_string();
    match error {
        RpcError::NotSent { .. } => Ok(encode_result::<()>(Err(RequestError::Retry(reason)))),
        RpcError::UnknownPath { .. } => Err((StatusCode::NOT_FOUND, reason)),
        RpcError::Refused { .. } => Err((StatusCode::BAD_REQUEST, reason)),
        RpcError::NoResponse { .. } => Err((StatusCode::BAD_GATEWAY, reason)),
    }
}
