//! Waits until this node has caught up with the leader, for requests that its own copy of the registry decides.
//!
//! Another server may have acknowledged a row a moment ago that this one does not have yet. Reads wait for it by
//! themselves. Writes that refer to rows wait here, and so do requests with a token that this node does not know.
//! If no leader responds, a refusal may be wrong, and the client is told to try again instead.

use std::time::Duration;

use callboard_cluster::acl::Secret;
use callboard_proto::api::meta::FILTERED_BY_ACLS;
use callboard_proto::api::query::Consistency;
use http::StatusCode;

use crate::api::Api;
use crate::reply::{self, Failure, Response};
use crate::request::Call;

/// Routes whose writes name other rows, or change one by its id.
const REFERRING: [&str; 5] = ["/v1/acl/", "/v1/config", "/v1/connect/intentions", "/v1/decisions/", "/v1/query"];
/// How long a request with an unknown token waits. Concurrent requests share one query to the leader.
const TOKEN_WAIT_MAX: Duration = Duration::from_secs(1);

/// What this node could not learn about the permissions of a caller.
#[derive(Clone, Copy)]
pub(crate) enum Doubt {
    Token,
    DefaultPolicy,
}

impl Doubt {
    /// Replaces a response that may be wrong because of the doubt.
    pub(crate) fn apply(self, call: &Call<'_>, response: Response) -> Response {
        let is_refusal = response.status() == StatusCode::FORBIDDEN;
        // The default of intentions follows the default policy, and a stream does not say what it leaves out.
        let follows_policy = call.route.contains("/connect/intentions") || call.route.ends_with("/connect/authorize");
        let may_omit = response.headers().contains_key(FILTERED_BY_ACLS) || call.accept_changes;
        let unknown = match self {
            Doubt::Token if is_refusal => "this token",
            Doubt::DefaultPolicy if is_refusal || follows_policy || may_omit => "the default policy",
            Doubt::Token | Doubt::DefaultPolicy => return response,
        };
        reply::text(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("No cluster leader: this node does not know {unknown} yet"),
        )
    }
}

/// Waits if the request needs it.
pub(crate) async fn catch_up(call: &Call<'_>, route: &str, writes: bool) -> Result<Option<Doubt>, Failure> {
    let Api { cluster, acl, .. } = call.api;
    if writes && REFERRING.iter().any(|beginning| route.starts_with(beginning)) {
        Box::pin(cluster.query(Consistency::Leader)).await?;
    } else if let Some(token) = &call.token
        && !learn_token(call.api, token).await
    {
        return Ok(Some(Doubt::Token));
    }
    let needs_policy = || route.starts_with("/v1/") && !route.starts_with("/v1/status/");
    let is_unknown = acl.denies_provisionally() && (!needs_policy() || !acl.until_informed().await);
    Ok(is_unknown.then_some(Doubt::DefaultPolicy))
}

/// Asks for a token that this node does not know. Returns false if no leader has said whether it exists.
pub(crate) async fn learn_token(api: &Api, token: &Secret) -> bool {
    let cluster = &api.cluster;
    if api.acl.knows(&cluster.registry(), token) {
        return true;
    }
    let learnt = async {
        if cluster.observes() {
            cluster.learn_token(token).await;
            return true;
        }
        cluster.query(Consistency::Leader).await.is_ok()
    };
    Box::pin(tokio::time::timeout(TOKEN_WAIT_MAX, learnt)).await.unwrap_or(false)
}
