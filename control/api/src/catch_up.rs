//! Waits until this node has caught up with the leader, for requests that its own copy of the registry decides.
//!
//! Another server may have acknowledged a row a moment ago that this one does not have yet. Reads wait for it by
//! themselves. Writes that refer to rows wait here, and so do requests with a token that this node does not know.

use std::time::Duration;

use callboard_cluster::acl::Secret;
use callboard_proto::api::query::Consistency;

use crate::api::Api;
use crate::reply::Failure;
use crate::request::Call;

/// Routes whose writes name other rows, or change one by its id.
const REFERRING: [&str; 5] = ["/v1/acl/", "/v1/config", "/v1/connect/intentions", "/v1/decisions/", "/v1/query"];
/// How long a request with an unknown token waits. Concurrent requests share one query to the leader.
const TOKEN_WAIT_MAX: Duration = Duration::from_secs(1);

/// Waits if the request needs it.
pub(crate) async fn catch_up(call: &Call<'_>, route: &str, writes: bool) -> Result<(), Failure> {
    let cluster = &call.api.cluster;
    if writes && REFERRING.iter().any(|beginning| route.starts_with(beginning)) {
        Box::pin(cluster.query(Consistency::Leader)).await?;
    } else if let Some(token) = &call.token {
        learn_token(call.api, token).await;
    }
    Ok(())
}

/// Asks for a token that this node does not know. Without a response it stays unknown, and handlers refuse it.
pub(crate) async fn learn_token(api: &Api, token: &Secret) {
    let cluster = &api.cluster;
    if api.acl.knows(&cluster.registry(), token) {
        return;
    }
    let learnt = async {
        match cluster.observes() {
            true => cluster.learn_token(token).await,
            false => drop(cluster.query(Consistency::Leader).await),
        }
    };
    let _ = Box::pin(tokio::time::timeout(TOKEN_WAIT_MAX, learnt)).await;
}
