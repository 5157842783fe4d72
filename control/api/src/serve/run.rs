//! The path of every request that has a route: place it, admit it, wait, respond.

use callboard_cluster::Role;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::agent::NODE_PARAM;

use super::mistaken_durations;
use crate::placement::catch_up::catch_up;
use crate::placement::copy_read;
use crate::placement::destination::{Destination, NodeState, RequestScope, destination};
use crate::placement::forward::{to_datacenter, to_leader, to_primary};
use crate::placement::{bridge, server_read};
use crate::read::blocking::{prepare, read};
use crate::request::call::Call;
use crate::response::reply::{Failure, Response};
use crate::route::{Handler, Host, Mark, Place, ResponseFuture, Right, Route};

/// The largest body, in bytes, that is decoded for a caller who may write nothing of its kind. The
/// refusal of such a body can name the object.
const UNADMITTED_BODY_MAX: u64 = 16 * 1024;

/// Runs a route on this node, or passes the request on. `of_path` are all routes of its path, and
/// `target` is the path and query as received.
pub(crate) async fn run(
    call: &mut Call<'_>,
    of_path: &[Route],
    route: &Route,
    target: &str,
) -> Result<Response, Failure> {
    let role = call.api.cluster.role();
    let is_leader = route.host == Host::Leader && call.api.cluster.is_leader();
    let node = NodeState {
        role,
        is_leader,
        is_guarded: role == Role::ReadReplica && call.api.acl.is_leader_guarded(),
        is_bridging: bridge::concerns(call, route),
    };
    let mut datacenter = call
        .other_datacenter()
        .filter(|_| route.place != Place::Local)
        .unwrap_or_default();
    let mut scope = if datacenter.is_empty() {
        scope(call, route)
    } else {
        RequestScope::OtherDatacenter
    };

    loop {
        // The branches that forward are boxed. Otherwise the future of every request would be as
        // large as the largest of them.
        let result = match destination(route, node, scope, call.link) {
            Destination::Here => here(call, of_path, route).await,
            Destination::Bridge => {
                // Consul would ignore the parameter.
                call.refuse_undeclared(of_path, route)?;
                Box::pin(bridge::run(call, of_path, route, target, here_boxed)).await
            }
            Destination::Server => return Box::pin(server_read::read(call, route, target)).await,
            Destination::Leader => return Box::pin(to_leader(call, route, target)).await,
            Destination::Copy => {
                return Box::pin(copy_read::read(call, route, &datacenter, target)).await;
            }
            Destination::Datacenter => {
                return Box::pin(to_datacenter(call, route, &datacenter, target)).await;
            }
            Destination::Primary => return Box::pin(to_primary(call, route, target)).await,
            Destination::Nowhere => return Err(refusal(scope)),
        };

        // The body, or the object that it changes, can show that the request belongs elsewhere.
        // Neither scope leads back to this node, so there is at most one more pass.
        match result {
            Err(Failure::NotPrimary) => scope = RequestScope::Global,
            Err(Failure::Elsewhere(named)) => {
                scope = RequestScope::OtherDatacenter;
                datacenter = named;
            }
            result => return result,
        }
    }
}

/// What a request is about, if it names no other datacenter.
fn scope(call: &Call<'_>, route: &Route) -> RequestScope {
    let is_other = |node: &str| !node.eq_ignore_ascii_case(call.api.identity.node_name.as_str());
    match route.host {
        _ if route.place == Place::Primary && call.api.replication.is_secondary() => {
            RequestScope::Global
        }
        Host::Agent if call.params.filled(NODE_PARAM).is_some_and(is_other) => {
            RequestScope::OtherNode
        }
        Host::Member if matches!(call.params.get("wan"), Some("" | "1" | "true")) => {
            RequestScope::Wan
        }
        _ => RequestScope::Own,
    }
}

fn refusal(scope: RequestScope) -> Failure {
    match scope {
        RequestScope::OtherDatacenter => Failure::Datacenter,
        RequestScope::Global => Failure::NotPrimary,
        _ => Failure::Forbidden(
            "Permission denied: other datacenters cannot call this route".to_owned(),
        ),
    }
}

fn here_boxed<'a>(
    call: &'a mut Call<'_>,
    of_path: &'a [Route],
    route: &'a Route,
) -> ResponseFuture<'a> {
    Box::pin(here(call, of_path, route))
}

/// Runs a route on this node. The refusals of its handler become responses, except those that send
/// the request elsewhere.
async fn here(call: &mut Call<'_>, of_path: &[Route], route: &Route) -> Result<Response, Failure> {
    let unconfirmed = catch_up(call, route).await?;
    let mut response = match respond(call, of_path, route).await {
        elsewhere @ Err(Failure::NotPrimary | Failure::Elsewhere(_)) => return elsewhere,
        response => response.unwrap_or_else(Failure::into_response),
    };

    call.report_unknown(&mut response);
    mistaken_durations::report(call, route, &mut response);
    Ok(match unconfirmed {
        Some(unconfirmed) => unconfirmed.apply(call, route, response),
        None => response,
    })
}

async fn respond(
    call: &mut Call<'_>,
    of_path: &[Route],
    route: &Route,
) -> Result<Response, Failure> {
    admit(call, route)?;
    if route.writes() {
        call.check_undeclared(of_path, route).await?;
    }

    match route.handler {
        Handler::Run(run) => run(call).await,
        Handler::Query(build) => {
            let mut options = call.read_options()?;
            let mut query = prepare(call, &options, |options| build(call, options)).await?;
            query.has_stream &= route.streams();
            if call.may_have_foreign_index {
                // An index that this cluster has not reached would block for the whole wait.
                let current = query.index(&call.api.cluster.registry()).on_wire();
                options.index.take_if(|seen| *seen > current);
            }
            Box::pin(read(call, &options, query)).await
        }
    }
}

/// Refuses a caller without the declared right, before the body is read.
fn admit(call: &Call<'_>, route: &Route) -> Result<(), Failure> {
    if !call.api.acl.is_enabled() {
        return if route.is(Mark::AccessControl) {
            Err(Failure::NoAccessControl)
        } else {
            Ok(())
        };
    }

    let is_large = call
        .body
        .as_ref()
        .is_some_and(|body| body.is_longer_than(UNADMITTED_BODY_MAX));
    match route.right {
        Right::Global(resource, level) => call.permit(resource, "", level),
        Right::Agent(level) => {
            call.permit(Resource::Agent, call.api.identity.node_name.as_str(), level)
        }
        Right::Writing(kinds) if is_large => Ok(call.access()?.permit_any(kinds, Level::Write)?),
        Right::Writing(_) | Right::OnObjects => Ok(()),
    }
}
