//! Reads of a service in another datacenter, or in all.
//!
//! Blocking, stale and cached reads come from the copy. Others are forwarded, so that a caller
//! reads its own writes, and get the copy if that fails or is late. `?consistent` never gets it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_cluster::View;
use callboard_cluster::acl::Secret;
use callboard_node::datacenters::copies::{ALL, CopyView, HEARTBEAT, ServiceCopy};
use callboard_proto::api::query::{Consistency, ReadOptions, passing};
use callboard_proto::{Index, ServiceName};
use callboard_registry::Topic;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use http::HeaderValue;
use tokio::time::{Instant, timeout};

use crate::placement::forward::to_datacenter;
use crate::placement::server_read::age_max;
use crate::query::Answer;
use crate::query::Query;
use crate::read::blocking::prepare;
use crate::read::encoded::encode;
use crate::read::headers::{stamp, stamp_cache};
use crate::read::row_filter::service_name;
use crate::read::wait::Wait;
use crate::request::call::Call;
use crate::response::cache::{SharedResponse, StateVersion};
use crate::response::reply::{self, Failure, Response};
use crate::route::{Handler, Route};

/// The header that lists the datacenters which a response for all of them lacks.
const MISSING: &str = "x-callboard-missing-datacenters";
/// How long after its last response a link counts as responsive.
const RESPONSIVE: Duration = Duration::from_millis(1500);

/// A read of one service, with the query for each datacenter that it covers.
struct Read {
    service: ServiceName,
    options: ReadOptions,
    age_max: Option<Duration>,
    token: Secret,
    /// The query for this datacenter, if it is asked too.
    own: Option<Arc<Query>>,
    copies: Vec<(Arc<ServiceCopy>, Arc<Query>)>,
}

/// The state of each datacenter that can be shown.
type Parts = Vec<(CopyView, Arc<Query>)>;

/// Reads a service of another `datacenter`. Blocking, stale and cached reads are served from the
/// copy that this server keeps of the service, where that is possible. Other reads go to that
/// datacenter (the origin), and fall back on the copy unless they must be consistent. A read of
/// [`ALL`] always joins the rows of this datacenter with those of the copies.
pub(crate) async fn read(
    call: &mut Call<'_>,
    route: &Route,
    datacenter: &str,
    target: &str,
) -> Result<Response, Failure> {
    let Handler::Query(build) = route.handler else {
        return to_datacenter(call, route, datacenter, target).await;
    };

    let mut read = Read::new(call)?;
    let api = call.api;
    let names = if datacenter == ALL {
        api.copies.datacenters()
    } else {
        vec![datacenter.to_owned()]
    };
    for name in &names {
        // The rows of the query name the datacenter of the copy.
        call.copy_of = Some(name.as_str().into());
        let query = Arc::new(prepare(call, &read.options, |options| build(call, options)).await?);
        let copy = api.copies.follow_for(name, &read.service, &read.token);
        read.copies.extend(copy.map(|copy| (copy, query)));
    }

    if datacenter == ALL {
        call.copy_of = None;
        read.own = Some(Arc::new(
            prepare(call, &read.options, |options| build(call, options)).await?,
        ));
        return read.all(call, names).await;
    }

    let ReadOptions {
        consistency,
        index,
        cached,
        ..
    } = read.options;
    // Only the origin's leader can vouch that a response is current.
    if consistency == Consistency::Consistent {
        return to_datacenter(call, route, datacenter, target).await;
    }

    // A copy has neither the coordinates for `?near` nor the config entries to merge.
    let needs_origin = read.options.near.is_some() || call.params.has("merge-central-config");
    let prefers_copy =
        !needs_origin && (index.is_some() || cached || consistency == Consistency::Stale);
    if prefers_copy {
        read.settle(call).await;
    }

    // The origin is asked first, so that a caller reads its own writes. The time limit makes sense
    // only if there is a copy to fall back on.
    if !prefers_copy && is_responsive(call, datacenter) && !read.parts(call)?.is_empty() {
        let time_limit = if index.is_some() {
            Duration::MAX
        } else {
            api.copies.patience(datacenter)
        };
        match timeout(time_limit, to_datacenter(call, route, datacenter, target)).await {
            Ok(Ok(response)) if !response.status().is_server_error() => return Ok(response),
            // The caller has waited already, so the copy must not block again.
            _ => read.options.wait = Some(Duration::from_millis(1)),
        }
    }

    let (mut parts, index) = read.wait(call).await?;
    match parts.first_mut() {
        // A copy that only stands in for the origin is reported as having no leader.
        Some((view, _)) => view.is_live &= prefers_copy,
        None => return to_datacenter(call, route, datacenter, target).await,
    }
    Ok(read.answer(call, &parts, index).await)
}

/// Whether the link to a datacenter is up, has a leader behind it, and has responded lately.
fn is_responsive(call: &Call<'_>, datacenter: &str) -> bool {
    call.api
        .links
        .status(datacenter)
        .filter(|link| link.connected.is_some() && link.leaderless.is_none())
        .and_then(|link| link.last_contact)
        .is_some_and(|time| time < RESPONSIVE)
}

impl Read {
    /// A read that covers no datacenter yet.
    fn new(call: &Call<'_>) -> Result<Read, Failure> {
        let options = call.read_options()?;
        Ok(Read {
            service: service_name(call.argument("Missing service name")?)?,
            token: call.api.acl.token_of(call.token.as_ref()),
            age_max: age_max(call, &options)?,
            options,
            own: None,
            copies: Vec::new(),
        })
    }

    /// Responds with the rows of all datacenters, and names those of `others` that have no copy.
    async fn all(&self, call: &Call<'_>, mut others: Vec<String>) -> Result<Response, Failure> {
        if self.options.consistency == Consistency::Consistent {
            return Err(Failure::BadRequest(format!(
                "dc={ALL} reads copies, so it cannot be consistent"
            )));
        }

        call.view(&self.options).await?;
        self.settle(call).await;
        let (mut parts, index) = self.wait(call).await?;
        // As in DNS, instances whose health is unknown are only the last resort.
        if passing(&call.params)? && has_live_rows(call, &parts).await {
            parts.retain(|(view, _)| view.is_live || *view.datacenter == **call.api.datacenter());
        }

        let mut response = self.answer(call, &parts, index).await;
        others.retain(|name| parts.iter().all(|(view, _)| view.datacenter != *name));
        if let Some(names) = HeaderValue::from_bytes(others.join(",").as_bytes())
            .ok()
            .filter(|names| !names.is_empty())
        {
            response.headers_mut().insert(MISSING, names);
        }
        Ok(response)
    }

    /// Waits a limited time until each copy has rows, or has failed to get them.
    async fn settle(&self, call: &Call<'_>) {
        // A blocked read that is forwarded instead would occupy the link for minutes.
        let patience = |name| {
            if self.options.index.is_some() {
                HEARTBEAT
            } else {
                call.api.copies.patience(name)
            }
        };
        join_all(
            self.copies
                .iter()
                .map(|(copy, _)| copy.settled(patience(&copy.datacenter))),
        )
        .await;
    }

    /// The present state of each datacenter. A copy that is missing or too old is left out.
    fn parts(&self, call: &Call<'_>) -> Result<Parts, Failure> {
        let mut parts = Parts::new();
        if let Some(query) = &self.own {
            let registry = call.api.cluster.registry();
            let datacenter = call.api.datacenter().to_string();
            let access = call.access_in(&registry)?;
            let version = registry.restore_generation();
            let is_live = !call.api.cluster.is_cut_off();
            parts.push((
                CopyView {
                    datacenter,
                    registry,
                    version,
                    access,
                    is_live,
                    age: Duration::ZERO,
                },
                query.clone(),
            ));
        }

        let views = self.copies.iter().filter_map(|(copy, query)| {
            Some((call.api.copies.view(copy, &self.token)?, query.clone()))
        });
        parts.extend(views.filter(|(view, _)| self.age_max.is_none_or(|max| view.age <= max)));
        Ok(parts)
    }

    /// Returns the state of each datacenter that the read covers (its parts), and the sum of their
    /// indexes. A blocking read first waits until that sum exceeds the caller's index, a link fails
    /// or returns, the caller's permissions change, or its time is over.
    async fn wait(&self, call: &Call<'_>) -> Result<(Parts, Index), Failure> {
        let api = call.api;

        // Subscribe before the first look at the state, so that no change in between is missed.
        let topics: Vec<Topic> = self
            .own
            .iter()
            .flat_map(|query| query.topics.clone())
            .chain(Topic::PERMISSIONS)
            .collect();
        let mut local = api.cluster.hub().subscribe(&topics);
        let mut remote: Vec<_> = self
            .copies
            .iter()
            .map(|(copy, _)| copy.subscribe())
            .collect();

        let begun = Instant::now();
        let seen = self.options.index.unwrap_or_default();
        let wait = Wait::begin(api, self.options.wait);
        let catching_up = wait.at_most(2 * HEARTBEAT);
        // The first pass sets these two, and later ones compare with them.
        let mut were_live = None;
        let mut had_rights = None;
        let mut is_over = false;
        loop {
            let parts = self.parts(call)?;
            let index = Index(
                parts
                    .iter()
                    .map(|(view, query)| query.index(&view.registry).on_wire().0)
                    .sum(),
            );
            let live = parts.iter().filter(|(view, _)| view.is_live).count();

            if index > seen || parts.is_empty() {
                return Ok((parts, index));
            }
            // The caller's index may come from a forwarded response, which the copy has not reached
            // yet. If a live copy does not catch up in time, the index of its datacenter has gone
            // back, and the caller gets the lower one.
            let is_behind = index < seen && live > 0;
            let has_gone_back = is_over && is_behind && begun.elapsed() > HEARTBEAT;
            let has_link_changed = *were_live.get_or_insert(live) != live;

            let rights = parts
                .iter()
                .filter_map(|(view, _)| view.access.fingerprint());
            let rights: String = rights.collect();
            let has_other_rights = *had_rights.get_or_insert_with(|| rights.clone()) != rights;
            // A copy that only lags must not lower the caller's index.
            if is_over || has_link_changed || has_other_rights {
                return Ok((parts, if has_gone_back { index } else { seen }));
            }

            // A blocked reader must not keep old states of the registries in memory.
            drop(parts);
            let mut changes: FuturesUnordered<_> = remote
                .iter_mut()
                .map(tokio::sync::watch::Receiver::changed)
                .collect();
            let change = async {
                tokio::select! {
                    () = local.changed() => {}
                    Some(_) = changes.next() => {}
                }
            };
            let wait = if is_behind { &catching_up } else { &wait };
            is_over = !wait.until(change).await;
        }
    }

    /// Joins the rows of all `parts`, one for each datacenter, into one response.
    async fn answer(&self, call: &Call<'_>, parts: &Parts, index: Index) -> Response {
        let mut answers = Vec::with_capacity(parts.len());
        for (view, query) in parts {
            answers.push(rows(call, view, query).await);
        }
        // Each part is an encoded JSON array. They are joined without being decoded.
        let body = match &*answers {
            [only] => only.body.clone(),
            _ => {
                let lists = answers.iter().filter_map(|answer| {
                    answer
                        .body
                        .trim_ascii()
                        .strip_prefix(b"[")?
                        .strip_suffix(b"]")
                });
                let lists: Vec<&[u8]> = lists.filter(|rows| !rows.is_empty()).collect();
                [b"[", &*lists.join(&b','), b"]"].concat().into()
            }
        };

        // The response is only as fresh as its oldest part.
        let mut response = reply::json_bytes(body);
        let known_leader = parts.iter().all(|(view, _)| view.is_live);
        let last_contact = parts
            .iter()
            .map(|(view, _)| view.age)
            .max()
            .unwrap_or_default();
        stamp(
            &mut response,
            index,
            &View {
                registry: call.api.cluster.registry(),
                known_leader,
                last_contact,
            },
            &self.options,
        );
        if self.options.cached {
            stamp_cache(&mut response, call);
            if !known_leader {
                response
                    .headers_mut()
                    .insert(http::header::AGE, last_contact.as_secs().into());
            }
        }

        let left_out = answers.iter().find_map(|answer| answer.left_out);
        reply::mark_missing(&mut response, left_out);
        response
    }
}

/// Whether a datacenter whose link works has an instance to show.
async fn has_live_rows(call: &Call<'_>, parts: &Parts) -> bool {
    for (view, query) in parts.iter().filter(|(view, _)| view.is_live) {
        if rows(call, view, query).await.body.trim_ascii() != b"[]" {
            return true;
        }
    }
    false
}

/// The encoded rows of one datacenter, as a JSON array.
async fn rows(call: &Call<'_>, view: &CopyView, query: &Query) -> SharedResponse {
    let age = StateVersion {
        restore_generation: view.version,
        index: query.index(&view.registry),
    };
    let encoded = encode(
        call,
        query,
        &view.datacenter,
        age,
        &view.registry,
        &view.access,
    )
    .await;
    SharedResponse {
        body: if let Answer::Json(body) = encoded.answer {
            body
        } else {
            Bytes::from_static(b"[]")
        },
        left_out: encoded.left_out,
        ..SharedResponse::default()
    }
}
