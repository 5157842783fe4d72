//! The wait loop behind every read of the registry.
//!
//! A read is a [`BlockingQuery`]. Without an index it returns at once; with one, as soon as its own index has passed
//! it, the wait time is over or the node stops. A query for a single missing object returns once when its table has
//! changed, and then waits until the object exists: changes of other objects do not wake it. Permissions are checked in
//! the state that the response comes from, again after every wake-up. A server that is cut off ends the wait early and
//! reports that it has no leader.

use std::fmt::Write as _;

use bytes::Bytes;
use callboard_cluster::View;
use callboard_proto::Index;
use callboard_proto::api::query::{Consistency, ReadOptions};
use http::StatusCode;
use tokio::time::Instant;

use crate::change_stream;
use crate::limits::CUT_OFF_WAIT_MAX;
use crate::question::{Answer, BlockingQuery};
use crate::read_headers::{stamp, stamp_cache, stamp_lineage};
use crate::reply::{self, Failure, Response};
use crate::request::Call;
use crate::response_cache::{AnswerAge, SharedAnswer};

/// Responds to a query, after waiting for a change if it asks for one.
pub(crate) async fn read(
    call: &Call<'_>,
    options: &ReadOptions,
    question: &(dyn BlockingQuery + Sync),
) -> Result<Response, Failure> {
    if call.accept_changes
        && let Some(question) = question.for_stream()
    {
        return Box::pin(change_stream::open(call, options, question)).await;
    }
    let view = current(call, options, question).await?;
    answer(call, options, question, &view)
}

/// Returns the state that a query is served from, after waiting for a change if it asks for one.
pub(crate) async fn current(
    call: &Call<'_>,
    options: &ReadOptions,
    question: &(dyn BlockingQuery + Sync),
) -> Result<View, Failure> {
    match options.index {
        None => Ok(call.api.cluster.query_within(options.consistency, options.max_stale).await?),
        // Boxed, so that a read that does not wait has a small state.
        Some(seen) => Box::pin(after_index(call, options, question, seen)).await,
    }
}

async fn after_index(
    call: &Call<'_>,
    options: &ReadOptions,
    question: &(dyn BlockingQuery + Sync),
    seen: Index,
) -> Result<View, Failure> {
    let api = call.api;
    let mut subscription = api.cluster.hub().subscribe(&question.wait_topics(&api.cluster.registry()));
    let mut view = api.cluster.query_within(options.consistency, options.max_stale).await?;
    // A caller without permission must not wait.
    question.permit(&call.access_in(&view.registry)?)?;
    let mut past = seen;
    let wait = api.limits.load().wait(options.wait, fastrand::u64(..));
    let deadline = Instant::now() + if api.cluster.is_cut_off() { wait.min(CUT_OFF_WAIT_MAX) } else { wait };
    // After a restore, the caller's index has no meaning.
    let restore_generation = view.registry.restore_generation();
    while view.registry.restore_generation() == restore_generation && question.index(&view.registry).on_wire() <= past {
        let was_absent = question.is_absent(&view.registry);
        // A blocked reader holds no state, so that the registry can be replaced in the meantime.
        drop(view);
        let _waits = api.telemetry.waiter();
        let woken = loop {
            if !api.wait(deadline, subscription.changed()).await || api.cluster.is_cut_off() {
                break false;
            }
            let registry = api.cluster.registry();
            if was_absent && question.is_absent(&registry) && registry.restore_generation() == restore_generation {
                past = past.max(question.index(&registry));
            } else {
                break true;
            }
        };
        // The state met the consistency when the request began, so it is a valid response without a leader, too.
        let consistency = if api.cluster.is_cut_off() { Consistency::Stale } else { options.consistency };
        view = api.cluster.query_within(consistency, options.max_stale).await?;
        if !woken {
            break;
        }
        question.permit(&call.access_in(&view.registry)?)?;
    }
    let View { registry, known_leader, last_contact } = view;
    drop(registry);
    api.turns.wait().await;
    // The newest state, whose encoding other readers share.
    Ok(View { registry: api.cluster.registry(), known_leader, last_contact })
}

/// Responds to a query from a state.
pub(crate) fn answer(
    call: &Call<'_>,
    options: &ReadOptions,
    question: &(dyn BlockingQuery + Sync),
    view: &View,
) -> Result<Response, Failure> {
    let registry = &view.registry;
    let access = call.access_in(registry)?;
    question.permit(&access)?;
    let index = question.index(registry);
    let mut left_out = None;
    // The order by distance can change without the index, so such responses are not shared.
    let encoded = match question.key().filter(|_| options.near.is_none()) {
        Some(mut key) => {
            if let Some(rights) = access.fingerprint() {
                key.push_str("\na");
                key.push_str(rights);
            }
            let shared = call.api.answers.get(
                &key,
                AnswerAge { restore_generation: registry.restore_generation(), index },
                || {
                    let body = match question.answer(registry, &access) {
                        Answer::Json(body) => body,
                        Answer::Absent | Answer::Ready(_) => Bytes::new(),
                    };
                    SharedAnswer { body, left_out: access.left_out() }
                },
            );
            left_out = Some(shared.left_out);
            // JSON is never empty.
            if shared.body.is_empty() { Answer::Absent } else { Answer::Json(shared.body) }
        }
        None => question.answer(registry, &access),
    };
    let mut response = match encoded {
        Answer::Json(body) => reply::json_bytes(body),
        Answer::Absent => {
            let mut response = reply::empty();
            *response.status_mut() = StatusCode::NOT_FOUND;
            response
        }
        Answer::Ready(response) => *response,
    };
    stamp(&mut response, index, view, options);
    stamp_lineage(&mut response, call, view, &access);
    if options.cached && question.is_cacheable() {
        stamp_cache(&mut response, call);
    }
    if left_out.unwrap_or_else(|| access.left_out()) {
        reply::mark_filtered(&mut response);
    }
    Ok(response)
}

/// The part of a query's key that comes from the common options.
pub(crate) fn common_key(kind: &str, argument: &str, options: &ReadOptions, pretty: bool) -> String {
    let mut key = String::with_capacity(kind.len() + argument.len() + 16);
    key.push_str(kind);
    key.push('\n');
    key.push_str(argument);
    key.push(if pretty { 'p' } else { 'c' });
    if let Some(filter) = &options.filter {
        // Writing to a String cannot fail.
        let _ = write!(key, "\nf{filter}");
    }
    if let Some(peer) = &options.peer {
        let _ = write!(key, "\np{peer}");
    }
    for (name, value) in &options.node_meta {
        let _ = write!(key, "\nm{name}\n{value}");
    }
    key
}
