//! Waits until this node has caught up with the leader, for requests that its own copy of the registry decides.
//!
//! Another server may have acknowledged a row a moment ago that this one does not have yet. Reads wait for it by
//! themselves. Writes that refer to rows wait here, and so do requests with a token that this node does not know.

use std::time::Duration;

use callboard_proto::api::query::Consistency;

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
    } else if call.token.as_ref().is_some_and(|token| !call.api.acl.knows(&cluster.registry(), token)) {
        // Without a response, the token stays unknown, and the handler refuses it.
        let learnt = async {
            match &call.token {
                Some(token) if cluster.observes() => cluster.learn_token(token).await,
                _ => drop(cluster.query(Consistency::Leader).await),
            }
        };
        let _ = Box::pin(tokio::time::timeout(TOKEN_WAIT_MAX, learnt)).await;
    }
    Ok(())
}
