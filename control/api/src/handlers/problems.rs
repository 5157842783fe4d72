//! `/v1/status/problems`, `/v1/status/services` and the problems for the metrics: this node judges
//! its registry and what its own API shows.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use callboard_cluster::acl::Secret;
use callboard_common::target::Target;
use callboard_diagnosis::problems::{
    CatalogHealth, Hidden, Problem, Report, Services, Source, gather, judge, read_states,
};
use callboard_registry::Topic;
use futures_util::future::BoxFuture;

use crate::api::Api;
use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::schema_of;
use crate::route::{Mark, Route, get};

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/status/problems",
        "List what needs attention, with causes and remedies",
        |call| Box::pin(list(call)),
    )
    .returns(schema_of::<Problems>())
    .marked(Mark::Extension)
    .of_status(),
    get(
        "/v1/status/services",
        "Show the states of the services, edges and instances that do not pass",
        |call| Box::pin(states(call)),
    )
    .returns(schema_of::<Services>())
    .marked(Mark::Extension)
    .of_status(),
];

/// What needs attention.
#[derive(serde::Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct Problems {
    /// The problems, critical ones first.
    problems: Vec<Problem>,
    /// What could not be judged with this token.
    hidden: Vec<Hidden>,
}

/// The API of this node, as a token sees it.
struct OwnApi<'a> {
    api: &'a Api,
    token: Option<&'a Secret>,
}

impl Source for OwnApi<'_> {
    type Error = Infallible;

    async fn fetch(
        &self,
        target: Target,
    ) -> Result<Result<http::Response<Bytes>, String>, Infallible> {
        let cluster = &self.api.cluster;
        if target.as_str().starts_with("/v1/connect/ca/")
            && !cluster.is_client_agent()
            && cluster.registry().ca_active().is_none()
        {
            // The read would create the CA.
            return Ok(Err("there is no CA yet".to_owned()));
        }
        Ok(
            (self.api.read_locally)(self.api, target.as_str(), self.token)
                .await
                .map_err(|error| error.to_string()),
        )
    }
}

fn examine<'a>(api: &'a Api, token: Option<&'a Secret>) -> BoxFuture<'a, Report> {
    Box::pin(async move {
        let catalog = read_catalog(api, token).await;
        let Ok(facts) = gather(&OwnApi { api, token }, catalog).await;
        judge(&facts)
    })
}

/// Reads the catalog from the registry. `None` leaves it to the API, which asks a server for a
/// client agent, and otherwise says why this node or this token cannot read it.
async fn read_catalog(api: &Api, token: Option<&Secret>) -> Option<CatalogHealth> {
    if api.cluster.is_client_agent() || api.cluster.ensure_serving().is_err() {
        return None;
    }

    let registry = api.cluster.registry();
    let access = api.access(&registry, token).ok()?;
    let is_large = registry.is_large(&Topic::Checks) || registry.is_large(&Topic::Services);
    let read = || callboard_node::problems::catalog_health(&registry, &access);
    Some(api.long_work.run_if(is_large, read).await)
}

async fn list(call: &Call<'_>) -> Result<Response, Failure> {
    call.access()?;
    let Report {
        problems, hidden, ..
    } = examine(call.api, call.token.as_ref()).await;
    Ok(json(&Problems { problems, hidden }, call.pretty()))
}

async fn states(call: &Call<'_>) -> Result<Response, Failure> {
    call.access()?;
    let api = call.api;
    let token = call.token.as_ref();
    let Ok(states) = read_states(&OwnApi { api, token }, read_catalog(api, token).await).await;
    Ok(json(&states, call.pretty()))
}

/// All problems, if this node reports them: as the leader, or as a server without one.
pub(super) async fn for_metrics(api: Arc<Api>) -> Option<Arc<[Problem]>> {
    let cluster = &api.cluster;
    let own = Arc::clone(&api);
    let lacks_leader = cluster.is_server()
        && cluster.ensure_serving().is_ok()
        && cluster.leader_address().is_empty();
    if !cluster.is_leader() && !lacks_leader {
        return None;
    }
    api.problems
        .get(async move { examine(&own, Some(own.acl.own_reader())).await.problems })
        .await
}
