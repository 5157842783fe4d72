//! The wait loop behind every read of the registry.
//!
//! A read is a [`Query`]. Without an index it returns at once; with one, as soon as its own index
//! has passed it, the wait time is over or the node stops. A query for a single missing object
//! returns once when its table has changed, and then waits until the object exists: changes of
//! other objects do not wake it. Permissions are checked in the state that the response comes from,
//! and a change of them ends the wait. A server that is cut off ends the wait early and reports that
//! it has no leader. An index that this cluster has never issued ends no wait, so none begins.

use bytes::Bytes;
use callboard_cluster::acl::{Access, MissingPermission};
use callboard_cluster::watch::Subscription;
use callboard_cluster::{Error, View};
use callboard_proto::Index;
use callboard_proto::api::query::{Consistency, ReadOptions};
use callboard_registry::{Registry, Topic};
use http::StatusCode;

use crate::api::Api;
use crate::guard::limits::CUT_OFF_WAIT_MAX;
use crate::query::{Answer, Query};
use crate::read::change_stream;
use crate::read::headers::{stamp, stamp_cache, stamp_lineage};
use crate::read::wait::Wait;
use crate::request::call::Call;
use crate::response::cache::{SharedResponse, StateVersion};
use crate::response::reply::{self, Failure, Response};

/// Responds to a query, after waiting for a change if it asks for one.
pub(crate) async fn read(
    call: &Call<'_>,
    options: &ReadOptions,
    query: Query,
) -> Result<Response, Failure> {
    if options.consistency == Consistency::Stale && is_blank(call.api) {
        Box::pin(first_state(call.api)).await?;
    }
    if call.accept_changes && query.has_stream {
        return Box::pin(change_stream::open(call, options, query)).await;
    }
    let view = current(call, options, &query).await?;
    answer(call, options, &query, &view).await
}

/// Whether this node should have a registry, and has not received any of it yet.
fn is_blank(api: &Api) -> bool {
    api.cluster.registry().index() == Index::ZERO && !api.cluster.is_client_agent()
}

/// Waits for the state of the leader, if there is one. An empty registry is not an old one: a client
/// would take it for the end of all its instances.
async fn first_state(api: &Api) -> Result<(), Error> {
    if api.cluster.leader_address().is_empty() {
        return Err(Error::NoLeader);
    }
    api.cluster.query(Consistency::Leader).await?;
    Ok(())
}

/// Builds the query of a request. The regular expressions of a filter take long to compile.
pub(crate) async fn prepare<T>(
    call: &Call<'_>,
    options: &ReadOptions,
    build: impl FnOnce(ReadOptions) -> T,
) -> T {
    let has_patterns = options
        .filter
        .as_ref()
        .is_some_and(|filter| filter.contains("matches"));
    if has_patterns {
        Box::pin(call.api.heavy(|| build(options.clone()))).await
    } else {
        build(options.clone())
    }
}

/// Returns the state that a query is served from, after waiting for a change if it asks for one.
pub(crate) async fn current(
    call: &Call<'_>,
    options: &ReadOptions,
    query: &Query,
) -> Result<View, Failure> {
    match options.index {
        None => call.view(options).await,
        // Boxed, so that a read that does not wait has a small state.
        Some(seen) => Box::pin(after_index(call, options, query, seen)).await,
    }
}

/// Waits until the index of a query has passed `seen`, and returns the state to respond from. It
/// returns earlier when the wait is over, the registry is restored, the caller's permissions
/// change, or this server is cut off.
async fn after_index(
    call: &Call<'_>,
    options: &ReadOptions,
    query: &Query,
    seen: Index,
) -> Result<View, Failure> {
    let api = call.api;

    // Subscribe before the first look at the state, so that no change in between is missed.
    let hub = api.cluster.hub();
    let mut subscription = hub.subscribe(&query.wait_topics(&api.cluster.registry()));
    let mut permissions = api
        .acl
        .is_enabled()
        .then(|| hub.subscribe(&Topic::PERMISSIONS));
    let mut view = call.view(options).await?;

    // A caller without permission must not wait.
    let access = call.access_in(&view.registry)?;
    query.permit(&access)?;

    let wait = limited_wait(call, options);
    // An index that this cluster has never issued is not waited for: respond at once.
    if seen > query.index(&view.registry).on_wire() && is_foreign(api, seen, &wait).await {
        return call.view(options).await;
    }

    // A restore ends the wait, because the caller's index has no meaning after it.
    let restore_generation = view.registry.restore_generation();
    let mut index_to_pass = seen;
    while view.registry.restore_generation() == restore_generation
        && query.index(&view.registry).on_wire() <= index_to_pass
    {
        let was_absent = query.is_absent(&view.registry);
        // A blocked reader holds no state, so that the registry can be replaced in the meantime.
        drop(view);
        let woken = loop {
            // Other permissions may show other rows at the same index.
            let has_changed = tokio::select! {
                biased;
                () = other_permissions(call, &access, permissions.as_mut()) => false,
                has_changed = wait.until(subscription.changed()) => has_changed,
            };
            if !has_changed || api.cluster.is_cut_off() {
                break false;
            }

            let registry = api.cluster.registry();
            // A change of other objects in the table does not end the wait for a missing one.
            if was_absent
                && query.is_absent(&registry)
                && registry.restore_generation() == restore_generation
            {
                index_to_pass = index_to_pass.max(query.index(&registry));
            } else {
                break true;
            }
        };

        // A server that is cut off responds from its own state. That state met the requested
        // consistency when the request began, so it is a valid response without a leader, too.
        let consistency = if api.cluster.is_cut_off() {
            Consistency::Stale
        } else {
            options.consistency
        };
        view = api
            .cluster
            .query_within(consistency, options.max_stale)
            .await?;
        if !woken {
            break;
        }
        query.permit(&call.access_in(&view.registry)?)?;
    }

    // Respond from the newest state, so that the encoded response can be shared with other readers.
    view.registry = api.cluster.registry();
    Ok(view)
}

/// Begins the wait that a query asks for. A server that is cut off gets no changes, so it keeps the
/// wait short.
fn limited_wait<'a>(call: &Call<'a>, options: &ReadOptions) -> Wait<'a> {
    let mut wait = Wait::begin(call.api, options.wait);
    if call.api.cluster.is_cut_off() {
        wait = wait.at_most(CUT_OFF_WAIT_MAX);
    }
    if let Some(limit) = call.wait_limit {
        wait = wait.at_most(limit);
    }
    wait
}

/// Waits until the caller's permissions differ from `before`, or its token is gone. Without access
/// control there is no subscription, and that never happens.
async fn other_permissions(call: &Call<'_>, before: &Access, changes: Option<&mut Subscription>) {
    let Some(changes) = changes else {
        return std::future::pending().await;
    };
    loop {
        changes.changed().await;
        let now = call.access_in(&call.api.cluster.registry());
        if !now.is_ok_and(|now| now.fingerprint() == before.fingerprint()) {
            return;
        }
    }
}

/// Whether this cluster has never issued an index, which then comes from Consul or from a cluster
/// that was replaced. False if no leader says so within the wait: this server may merely lag.
pub(crate) async fn is_foreign(api: &Api, index: Index, wait: &Wait<'_>) -> bool {
    let is_ahead = || index > api.cluster.registry().index().on_wire();
    if !is_ahead() || api.cluster.is_cut_off() {
        return false;
    }

    let mut is_current = false;
    let catch_up = async { is_current = api.cluster.query(Consistency::Leader).await.is_ok() };
    Box::pin(wait.until(catch_up)).await;
    is_current && is_ahead()
}

/// Responds to a query from a state.
async fn answer(
    call: &Call<'_>,
    options: &ReadOptions,
    query: &Query,
    view: &View,
) -> Result<Response, Failure> {
    let registry = &view.registry;
    let access = call.access_in(registry)?;
    query.permit(&access)?;

    let index = query.index(registry);
    let age = StateVersion {
        restore_generation: registry.restore_generation(),
        index,
    };
    let (encoded, left_out) = encode(call, query, "", age, registry, &access).await;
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
    if options.cached && query.is_cacheable {
        stamp_cache(&mut response, call);
    }
    reply::mark_missing(&mut response, left_out);
    Ok(response)
}

/// Encodes the response to a query from the `registry` of a datacenter, whose version is `age`.
/// Equal reads with equal permissions share one encoding if the query allows it. Also returns the
/// permission for lack of which rows were left out, if any.
pub(crate) async fn encode(
    call: &Call<'_>,
    query: &Query,
    datacenter: &str,
    age: StateVersion,
    registry: &Registry,
    access: &Access,
) -> (Answer, Option<MissingPermission>) {
    let encode = || (query.answer)(registry, access, call.pretty());
    let encoded = async {
        let size = query.size_if_large(registry);
        call.api.long_work.encode(size, encode).await
    };
    // The cache goes by the index, but the order for `?near` can change while the index stays.
    if !query.is_shared || call.params.has("near") {
        return (encoded.await, access.missing());
    }

    let key = call.read_key(&[datacenter, " ", access.fingerprint().unwrap_or_default()]);
    let for_all = async {
        let body = if let Answer::Json(body) = encoded.await {
            body
        } else {
            Bytes::new()
        };
        SharedResponse {
            body,
            left_out: access.missing(),
        }
    };
    let shared = call.api.answers.get(&key, age, for_all).await;
    // In the cache, an empty body stands for `Absent`. JSON is never empty.
    (
        if shared.body.is_empty() {
            Answer::Absent
        } else {
            Answer::Json(shared.body)
        },
        shared.left_out,
    )
}
