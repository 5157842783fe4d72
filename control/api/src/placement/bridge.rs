//! The placement of a request during a move from Consul, and after one that was given up.
//!
//! `serve::run` enters here for [`Destination::Bridge`](super::destination::Destination::Bridge).
//! The route's [`Bridged`] says what a move means for it.

use crate::placement::{given_up, moving};
use crate::request::call::Call;
use crate::response::reply::{Failure, Response};
use crate::route::{Bridged, ResponseFuture, Route};

/// Runs a route on this node, given all routes of its path.
pub(crate) type RunHere =
    for<'a> fn(&'a mut Call<'_>, &'a [Route], &'a Route) -> ResponseFuture<'a>;

/// Whether a move can change the response to a request.
pub(crate) fn concerns(call: &Call<'_>, route: &Route) -> bool {
    route.bridged != Bridged::No && (is_moving(call, route) || given_up::applies(call.api))
}

/// Whether a move is under way, and the route is declared to follow it.
fn is_moving(call: &Call<'_>, route: &Route) -> bool {
    let api = call.api;
    route.bridged != Bridged::No && api.consul.current(&api.cluster.registry()).is_some()
}

/// Serves a request during a move (a migration) from Consul, or after one that was given up: has
/// Consul respond, refuses the request, or runs it on this node with `here`. `of_path` are all
/// routes of its path.
///
/// What the move means for a read that runs here is left in `call`, so that the code of reads need
/// not know the bridge.
pub(crate) async fn run(
    call: &mut Call<'_>,
    of_path: &[Route],
    route: &Route,
    target: &str,
    here: RunHere,
) -> Result<Response, Failure> {
    let api = call.api;

    // One pass for each state of the move: a read begins again when that state changes.
    while is_moving(call, route)
        && let Some(link) = moving::settled(call, route).await?
    {
        let response: ResponseFuture<'_> = Box::pin(async {
            if let Some(response) = moving::intercept(call, route, target, &link).await? {
                return Ok(response);
            }
            call.may_have_foreign_index = true;
            here(call, of_path, route).await
        });
        // When the state of the move changes, a blocked read begins again, because the other
        // cluster may own its data from then on. A write may have taken effect, so it is never
        // repeated.
        tokio::select! {
            biased;
            () = moving::changed(api, &link), if !route.writes() => {}
            response = response => return response,
        }
    }

    // After a move is given up, the locks stay with Consul, so none may be taken here. This is
    // checked last, because the move may have been given up while the request waited above.
    if given_up::may_take_lock(api, route) {
        given_up::refuse_locks(call, route).await?;
    }
    call.wait_limit = given_up::longest_wait(call);
    call.may_have_foreign_index = is_moving(call, route);
    here(call, of_path, route).await
}
