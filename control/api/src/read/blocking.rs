//! The wait loop behind every read of the registry.
//!
//! A read is a [`Query`]. Without an index it returns at once, and so it does if its own index has
//! passed the caller's. Otherwise it waits until its index has passed and its response differs, the
//! wait time is over or the node stops. Many indexes are those of whole tables, so two things keep
//! other changes from a reader: narrow topics, which cost it nothing, and a comparison of the
//! responses, which is exact.
//!
//! Permissions are checked in the state that the response comes from, and a change of them ends the
//! wait. A server that is cut off ends the wait early and reports that it has no leader. An index
//! that this cluster has never issued ends no wait, so none begins.

use callboard_cluster::acl::Access;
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
use crate::read::encoded::{Digest, Encoded, encode};
use crate::read::headers::{stamp, stamp_cache, stamp_lineage};
use crate::read::wait::Wait;
use crate::request::call::Call;
use crate::response::cache::StateVersion;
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
    let current = current(call, options, &query).await?;
    answer(call, options, &query, current).await
}

/// The state that a query is served from.
pub(crate) struct Current {
    pub(crate) view: View,
    /// The response that has ended the wait, which need not be encoded again.
    compared: Option<Box<Compared>>,
}

impl From<View> for Current {
    fn from(view: View) -> Current {
        Current {
            view,
            compared: None,
        }
    }
}

/// A response that was encoded to compare it, with the state and the permissions that it is for.
struct Compared {
    age: StateVersion,
    access: Access,
    encoded: Encoded,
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
) -> Result<Current, Failure> {
    match options.index {
        None => Ok(call.view(options).await?.into()),
        // Boxed, so that a read that does not wait has a small state.
        Some(seen) => Box::pin(after_index(call, options, query, seen)).await,
    }
}

/// Waits until the response to a query has changed since the index `seen`, and returns the state to
/// respond from. It returns earlier when the wait is over, the registry is restored, the caller's
/// permissions change, or this server is cut off.
async fn after_index(
    call: &Call<'_>,
    options: &ReadOptions,
    query: &Query,
    seen: Index,
) -> Result<Current, Failure> {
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
        return Ok(call.view(options).await?.into());
    }

    // A restore ends the wait, because the caller's index has no meaning after it.
    let restore_generation = view.registry.restore_generation();
    let mut index_to_pass = seen;
    let mut compared = None;
    while view.registry.restore_generation() == restore_generation
        && query.index(&view.registry).on_wire() <= index_to_pass
    {
        let known = known_response(call, query, &view.registry, index_to_pass).await?;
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
            let age = query.age(&registry);
            if age.restore_generation != restore_generation {
                break true;
            }
            if age.index.on_wire() <= index_to_pass {
                continue;
            }
            if known.is_none() {
                break true;
            }

            let now = encode_to_compare(call, query, &registry).await?;
            if now.encoded.digest() != known {
                compared = Some(Box::new(now));
                break true;
            }
            index_to_pass = age.index;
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
    Ok(Current { view, compared })
}

/// The response that a caller has who has `seen` an index, which the query has not passed in
/// `registry`. `None` if every higher index must end the wait.
async fn known_response(
    call: &Call<'_>,
    query: &Query,
    registry: &Registry,
    seen: Index,
) -> Result<Option<Digest>, Failure> {
    // A server that lags does not know what the caller has. A later state may equal its own, and
    // still be news.
    if query.is_signal || registry.index().on_wire() < seen {
        return Ok(None);
    }
    let known = encode_to_compare(call, query, registry).await?;
    Ok(known.encoded.digest())
}

async fn encode_to_compare(
    call: &Call<'_>,
    query: &Query,
    registry: &Registry,
) -> Result<Compared, Failure> {
    let access = call.access_in(registry)?;
    query.permit(&access)?;

    let age = query.age(registry);
    // Boxed, so that a read that waits has a small state.
    let encoded = Box::pin(encode(call, query, "", age, registry, &access)).await;
    Ok(Compared {
        age,
        access,
        encoded,
    })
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
    Current { view, compared }: Current,
) -> Result<Response, Failure> {
    let registry = &view.registry;
    let access = call.access_in(registry)?;
    query.permit(&access)?;

    let age = query.age(registry);
    let encoded = match compared.filter(|it| it.age == age && it.access.is_same(&access)) {
        Some(compared) => compared.encoded,
        None => encode(call, query, "", age, registry, &access).await,
    };
    let mut response = match encoded.answer {
        Answer::Json(body) => reply::json_bytes(body),
        Answer::Absent => {
            let mut response = reply::empty();
            *response.status_mut() = StatusCode::NOT_FOUND;
            response
        }
        Answer::Ready(response) => *response,
    };

    stamp(&mut response, age.index, &view, options);
    stamp_lineage(&mut response, call, &view, &access);
    if options.cached && query.is_cacheable {
        stamp_cache(&mut response, call);
    }
    reply::mark_missing(&mut response, encoded.left_out);
    Ok(response)
}
