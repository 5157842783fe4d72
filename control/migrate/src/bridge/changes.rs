//! Learns by blocking queries when a round is due.

use std::convert::Infallible;
use std::time::Duration;

use callboard_common::target::Target;
use callboard_proto::bridge::{Move, Phase, Side};
use http::StatusCode;
use tokio::time::sleep;

use super::context::{Context, RETRY};
use crate::error::Error;
use crate::keys::Keys;
use crate::ledger::Part;
use crate::remote::{index_of, response_lacks_list};
use crate::rules::kinds;

/// How long a query for a whole list waits.
const WAIT: Duration = Duration::from_secs(300);
/// How long a query with an empty result waits. It also finds a server that hangs.
const SHORT_WAIT: Duration = Duration::from_secs(20);
/// The least time between two queries for one list.
const PACE: Duration = Duration::from_millis(100);
/// The pause after a list was refused. The other lists are still watched.
const REFUSAL_PAUSE: Duration = Duration::from_secs(10);
const ACCESS: [&str; 5] = [
    "tokens",
    "policies",
    "roles",
    "auth-methods",
    "binding-rules",
];

/// Watches one cluster with blocking queries, and requests a round of copying for each part of the
/// data that changes. After a failure, all queries begin again, at a server that responds.
pub(super) async fn watch(context: &Context<'_>, side: Side) -> Infallible {
    let access = ACCESS.map(|list| (Part::Access, Target::of("/v1/acl/", list)));
    let entries = kinds().map(|kind| (Part::Rules, Target::of("/v1/config/", kind)));
    let others =
        ["/v1/query", "/v1/connect/intentions"].map(|path| (Part::Rules, Target::new(path)));
    // Only the index of the response is needed, so the filter matches no node.
    let catalog = (
        Part::Catalog,
        Target::new("/v1/internal/ui/nodes").parameter("filter", "Node == \"\""),
    );
    let lists = Vec::from_iter(
        access
            .into_iter()
            .chain(entries)
            .chain(others)
            .chain([catalog]),
    );

    loop {
        let lists = lists
            .iter()
            .map(|(part, target)| follow(context, side, *part, |_| target.clone()));
        // A change may be missed after a failure, so a round is due.
        if let Err((part, error)) = tokio::try_join!(
            futures_util::future::try_join_all(lists),
            keys(context, side)
        ) {
            context
                .report
                .send_modify(|report| report.fail(part, &error));
            context.due(part).notify_one();
        }
        sleep(RETRY).await;
    }
}

/// Watches the keys of the side that leads. Consul's are not watched while it responds to all reads
/// itself, because it cannot say which key has changed.
async fn keys(context: &Context<'_>, side: Side) -> Result<(), (Part, Error)> {
    let is_needed = |state: &Move| {
        state.phase == Phase::Leading(side) && (side == Side::Callboard || !state.forwards)
    };
    let target = |index| match side {
        Side::Consul => Target::new("/v1/kv/")
            .flag("keys", true)
            .parameter("separator", "/"),
        Side::Callboard => Keys::changed_since(index),
    };
    let mut state = context.state.subscribe();
    while state.wait_for(is_needed).await.is_ok() {
        tokio::select! {
            result = follow(context, side, Part::Keys, target) => return result,
            _ = state.wait_for(|state| !is_needed(state)) => {}
        }
    }
    Ok(())
}

/// Repeats the blocking query for one list, and makes a round of its `part` due at each change.
/// Ends without an error if the cluster has no such list.
async fn follow(
    context: &Context<'_>,
    side: Side,
    part: Part,
    target: impl Fn(u64) -> Target,
) -> Result<(), (Part, Error)> {
    // The catalog's query has an empty result, so it is cheap to repeat often, which also finds a
    // server that hangs.
    let wait = if part == Part::Catalog {
        SHORT_WAIT
    } else {
        WAIT
    };

    // The first response always differs from index 0, so each new watch begins with a round.
    let mut seen = 0;
    loop {
        let response = context.remotes[side]
            .wait(target(seen), seen, wait)
            .await
            .map_err(|error| (part, error))?;
        // Status 401 says that access control is disabled.
        if response.status == StatusCode::UNAUTHORIZED || response_lacks_list(&response) {
            return Ok(());
        }

        // An empty list (404), and an index that is too old for a list of changes (410), are
        // results. Any other refusal is reported, and does not end the queries for other lists.
        let index = index_of(&response).unwrap_or_default().max(1);
        if ![StatusCode::NOT_FOUND, StatusCode::GONE].contains(&response.status)
            && let Err(error) = response.success("waiting for changes").map_err(Error::from)
        {
            if error.is_transient() {
                return Err((part, error));
            }
            context
                .report
                .send_modify(|report| report.fail(part, &error));
            context.due(part).notify_one();
            sleep(REFUSAL_PAUSE).await;
            continue;
        }

        if std::mem::replace(&mut seen, index) != index {
            context.due(part).notify_one();
        }
        sleep(PACE).await;
    }
}
