//! Keeps the locks with Consul after `bridge abort`.
//!
//! Requests no longer go to Consul then, and the copy of the keys has no holders. So a moved host
//! must learn that it has lost its locks, and must not get them again from the copy.

use std::time::Duration;

use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::txn::TxnOpRequest;
use callboard_proto::bridge::{Move, Phase};

use crate::api::Api;
use crate::request::call::Call;
use crate::response::reply::Failure;
use crate::route::{Bridged, Mark, Route};

/// The end of the key that lists the holders of a semaphore.
const HOLDERS: &str = "/.lock";
/// The limit that `longest_wait` sets.
const WAIT: Duration = Duration::from_secs(1);

/// Whether the last move was given up, and its state meets a further condition.
fn is_given_up(api: &Api, condition: impl FnOnce(&Move) -> bool) -> bool {
    let registry = api.cluster.registry();
    let state = registry.bridge().and_then(|row| row.board.state.as_deref());
    state.is_some_and(|state| state.phase == Phase::GivenUp && condition(state))
}

/// Whether the last move was given up.
pub(super) fn applies(api: &Api) -> bool {
    is_given_up(api, |_| true)
}

/// The limit on the wait of a blocking read of keys, while an abort is under way: from the moment
/// the move is given up until the bridge's rows are removed. `None` for other reads and times.
///
/// A host that holds a lock watches its key, and must learn quickly that the lock is lost. But it
/// waits with an index from Consul, which may keep its read blocked here for minutes.
pub(crate) fn longest_wait(call: &Call<'_>) -> Option<Duration> {
    let is_shortened =
        call.route.starts_with("/v1/kv/") && is_given_up(call.api, |state| state.consul.is_some());
    is_shortened.then_some(WAIT)
}

/// Whether a request has to pass [`refuse_locks`].
pub(crate) fn may_take_lock(api: &Api, route: &Route) -> bool {
    route.bridged == Bridged::Forwarded && route.method == "PUT" && applies(api)
}

/// Refuses a request that takes a lock, or a slot of a semaphore.
pub(crate) async fn refuse_locks(call: &mut Call<'_>, route: &Route) -> Result<(), Failure> {
    let takes_lock = if route.is(Mark::Transaction) {
        let max = call.api.limits.load().txn_body_max;
        let body = call.body(max).await?;
        // The handler refuses a body that cannot be decoded.
        let ops: Vec<TxnOpRequest> = from_slice(&body, Unknown::Ignore).unwrap_or_default();
        ops.into_iter()
            .filter_map(|op| op.kv)
            .any(|op| op.verb == "lock" || (op.verb == "cas" && op.key.ends_with(HOLDERS)))
    } else {
        call.params.has("acquire") || (call.params.has("cas") && call.rest.ends_with(HOLDERS))
    };

    if takes_lock {
        return Err(Failure::Refused(
            "the move from Consul was given up, so locks belong to Consul; move this host back, \
             or run `callboard bridge reset` to use this cluster on its own"
                .to_owned(),
        ));
    }
    Ok(())
}
