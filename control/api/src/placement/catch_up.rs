//! Waits until this node has caught up with the leader, for requests that its own copy of the
//! registry decides.
//!
//! Another server may have acknowledged a row a moment ago that this one does not have yet. Reads
//! wait for it by themselves. Writes that refer to rows wait here, and so do requests with a token
//! that this node does not know. If no leader responds, a refusal may be wrong, and the client is
//! told to try again instead.

use std::time::Duration;

use callboard_cluster::acl::Secret;
use callboard_proto::api::meta::FILTERED_BY_ACLS;
use callboard_proto::api::query::Consistency;
use http::StatusCode;

use crate::api::Api;
use crate::request::call::Call;
use crate::response::reply::{self, Failure, Response};
use crate::route::{Host, Mark, Route};

/// How long a request with an unknown token waits. Concurrent requests share one query to the
/// leader.
const TOKEN_WAIT_MAX: Duration = Duration::from_secs(1);

/// What this node could not learn about the permissions of a caller.
#[derive(Clone, Copy)]
pub(crate) enum UnconfirmedAccess {
    Token,
    DefaultPolicy,
}

impl UnconfirmedAccess {
    /// Replaces a response that may be wrong because of what is unconfirmed.
    pub(crate) fn apply(self, call: &Call<'_>, route: &Route, response: Response) -> Response {
        let is_refusal = response.status() == StatusCode::FORBIDDEN;
        // The headers of a stream do not say what it leaves out.
        let may_omit = response.headers().contains_key(FILTERED_BY_ACLS) || call.accept_changes;
        let unknown = match self {
            UnconfirmedAccess::Token if is_refusal => "this token",
            UnconfirmedAccess::DefaultPolicy
                if is_refusal || route.is(Mark::FollowsPolicy) || may_omit =>
            {
                "the default policy"
            }
            UnconfirmedAccess::Token | UnconfirmedAccess::DefaultPolicy => return response,
        };
        reply::text(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("No cluster leader: this node does not know {unknown} yet"),
        )
    }
}

/// Waits if the request needs it.
pub(crate) async fn catch_up(
    call: &Call<'_>,
    route: &Route,
) -> Result<Option<UnconfirmedAccess>, Failure> {
    let cluster = &call.api.cluster;
    let acl = &call.api.acl;
    if route.is(Mark::Referring) {
        Box::pin(cluster.query(Consistency::Leader)).await?;
    } else if let Some(token) = &call.token
        && !learn_token(call.api, token).await
    {
        return Ok(Some(UnconfirmedAccess::Token));
    }
    let never_waits = route.host == Host::Any && route.is(Mark::Leaderless);
    let is_unknown = acl.denies_provisionally() && (never_waits || !acl.until_informed().await);
    Ok(is_unknown.then_some(UnconfirmedAccess::DefaultPolicy))
}

/// Asks for a token that this node does not know. Returns false if no leader has said whether it
/// exists.
pub(crate) async fn learn_token(api: &Api, token: &Secret) -> bool {
    let cluster = &api.cluster;
    if api.acl.knows(&cluster.registry(), token) {
        return true;
    }
    let learnt = async {
        if cluster.is_client_agent() {
            cluster.learn_token(token).await;
            return true;
        }
        cluster.query(Consistency::Leader).await.is_ok()
    };
    Box::pin(tokio::time::timeout(TOKEN_WAIT_MAX, learnt))
        .await
        .unwrap_or(false)
}
