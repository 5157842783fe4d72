//! Reads of a service in another datacenter, or in all.
//!
//! Blocking, stale and cached reads come from the copy. Others are forwarded, so that a caller reads its own writes, and get
//! the copy if that fails or is late. `?consistent` never gets it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_cluster::View;
use callboard_cluster::acl::Secret;
use callboard_node::copies::{ALL, CopyView, HEARTBEAT, ServiceCopy};
use callboard_proto::Index;
use callboard_proto::api::query::{Consistency, ReadOptions};
use callboard_registry::Topic;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use http::{HeaderValue, Method};
use tokio::time::{Instant, timeout};

use crate::forward::forward;
use crate::question::{Answer, StreamedQuery};
use crate::read_headers::{stamp, stamp_cache};
use crate::reply::{self, Failure, Response};
use crate::request::Call;
use crate::response_cache::{AnswerAge, SharedAnswer};
use crate::route::CopyQuery;
use crate::row_filter::service_name;
use crate::server_read::age_max;

/// The header that lists the datacenters which a response for all of them lacks.
const MISSING: &str = "x-callboard-missing-datacenters";
/// How long after its last response a link counts as responsive.
const RESPONSIVE: Duration = Duration::from_millis(1500);

/// One request.
struct Read {
    options: ReadOptions,
    age_max: Option<Duration>,
    token: Secret,
    /// The query for this datacenter, if it is asked too.
    own: Option<StreamedQuery>,
    copies: Vec<(Arc<ServiceCopy>, StreamedQuery)>,
}

/// The state of each datacenter that can be shown.
type Parts = Vec<(CopyView, StreamedQuery)>;

pub(crate) async fn read(
    call: &mut Call<'_>,
    datacenter: &str,
    target: &str,
    query: CopyQuery,
) -> Result<Response, Failure> {
    let (api, options) = (call.api, call.read_options()?);
    let service = service_name(call.argument("Missing service name")?)?;
    let token = api.acl.token_of(call.token.as_ref());
    let mut read = Read { age_max: age_max(call, &options)?, options, token, own: None, copies: Vec::new() };
    let names = if datacenter == ALL { api.copies.datacenters() } else { vec![datacenter.to_owned()] };
    for name in &names {
        let query = query(call, name)?;
        read.copies.extend(api.copies.follow_for(name, &service, &read.token).map(|copy| (copy, query)));
    }
    if datacenter == ALL {
        read.own = Some(query(call, api.datacenter())?);
        return read.all(call, names).await;
    }
    let ReadOptions { consistency, index, cached, .. } = read.options;
    if consistency == Consistency::Consistent {
        return forward(call, datacenter, Method::GET, target).await;
    }
    // A copy has neither coordinates nor config entries.
    let needs_origin = read.options.near.is_some() || call.params.has("merge-central-config");
    let prefers_copy = !needs_origin && (index.is_some() || cached || consistency == Consistency::Stale);
    if prefers_copy {
        read.settle(call).await;
    }
    let link = api.links.status(datacenter).filter(|link| link.connected.is_some() && link.leaderless.is_none());
    let is_responsive = link.and_then(|link| link.last_contact).is_some_and(|time| time < RESPONSIVE);
    if !prefers_copy && is_responsive && !read.parts(call)?.is_empty() {
        let patience = if index.is_some() { Duration::MAX } else { api.copies.patience(datacenter) };
        match timeout(patience, forward(call, datacenter, Method::GET, target)).await {
            Ok(Ok(response)) if !response.status().is_server_error() => return Ok(response),
            _ => read.options.wait = Some(Duration::from_millis(1)),
        }
    }
    let (mut parts, index) = read.wait(call).await?;
    match parts.first_mut() {
        Some((view, _)) => view.is_live &= prefers_copy,
        None => return forward(call, datacenter, Method::GET, target).await,
    }
    Ok(read.answer(call, &parts, index))
}

impl Read {
    async fn all(&self, call: &Call<'_>, mut others: Vec<String>) -> Result<Response, Failure> {
        if self.options.consistency == Consistency::Consistent {
            return Err(Failure::BadRequest(format!("dc={ALL} reads copies, so it cannot be consistent")));
        }
        call.api.cluster.query_within(self.options.consistency, self.options.max_stale).await?;
        self.settle(call).await;
        let (parts, index) = self.wait(call).await?;
        let mut response = self.answer(call, &parts, index);
        others.retain(|name| parts.iter().all(|(view, _)| view.datacenter != *name));
        if let Some(names) = HeaderValue::from_str(&others.join(",")).ok().filter(|names| !names.is_empty()) {
            response.headers_mut().insert(MISSING, names);
        }
        Ok(response)
    }

    async fn settle(&self, call: &Call<'_>) {
        // A blocked read that is forwarded instead would occupy the link for minutes.
        let patience = |name| if self.options.index.is_some() { HEARTBEAT } else { call.api.copies.patience(name) };
        join_all(self.copies.iter().map(|(copy, _)| copy.settled(patience(&copy.datacenter)))).await;
    }

    fn parts(&self, call: &Call<'_>) -> Result<Parts, Failure> {
        let mut parts = Parts::new();
        if let Some(query) = &self.own {
            let (registry, datacenter) = (call.api.cluster.registry(), call.api.datacenter().to_string());
            let (access, version, is_live) =
                (call.access_in(&registry)?, registry.restore_generation(), !call.api.cluster.is_cut_off());
            parts.push((
                CopyView { datacenter, registry, version, access, is_live, age: Duration::ZERO },
                query.clone(),
            ));
        }
        let views = self
            .copies
            .iter()
            .filter_map(|(copy, query)| Some((call.api.copies.view(copy, &self.token)?, query.clone())));
        parts.extend(views.filter(|(view, _)| self.age_max.is_none_or(|max| view.age <= max)));
        Ok(parts)
    }

    /// Returns the parts and the sum of their indexes. A blocking read waits for a higher one, or until a link fails or
    /// returns.
    async fn wait(&self, call: &Call<'_>) -> Result<(Parts, Index), Failure> {
        let api = call.api;
        let topics: Vec<Topic> = self.own.iter().flat_map(|query| query.topics()).chain(Topic::PERMISSIONS).collect();
        let mut local = api.cluster.hub().subscribe(&topics);
        let mut remote: Vec<_> = self.copies.iter().map(|(copy, _)| copy.subscribe()).collect();
        let (begun, seen) = (Instant::now(), self.options.index.unwrap_or_default());
        let deadline = begun + api.limits.load().wait(self.options.wait, fastrand::u64(..));
        let (mut were_live, mut is_over) = (None, false);
        loop {
            let parts = self.parts(call)?;
            let index = Index(parts.iter().map(|(view, query)| query.index(&view.registry).on_wire().0).sum());
            let live = parts.iter().filter(|(view, _)| view.is_live).count();
            if index > seen || parts.is_empty() {
                return Ok((parts, index));
            }
            // A copy may lag a forwarded response. If it does not catch up, the origin's index has gone back.
            let is_behind = index < seen && live > 0;
            if is_over || *were_live.get_or_insert(live) != live {
                return Ok((parts, if is_over && is_behind && begun.elapsed() > HEARTBEAT { index } else { seen }));
            }
            drop(parts);
            let _waits = api.telemetry.waiter();
            let mut changes: FuturesUnordered<_> =
                remote.iter_mut().map(tokio::sync::watch::Receiver::changed).collect();
            let change = async {
                tokio::select! {
                    () = local.changed() => {}
                    Some(_) = changes.next() => {}
                }
            };
            is_over = !api.wait(if is_behind { deadline.min(begun + 2 * HEARTBEAT) } else { deadline }, change).await;
        }
    }

    fn answer(&self, call: &Call<'_>, parts: &Parts, index: Index) -> Response {
        let answers: Vec<SharedAnswer> = parts.iter().map(|(view, query)| self.encode(call, view, query)).collect();
        let body = match &*answers {
            [only] => only.body.clone(),
            _ => {
                let lists =
                    answers.iter().filter_map(|answer| answer.body.trim_ascii().strip_prefix(b"[")?.strip_suffix(b"]"));
                let lists: Vec<&[u8]> = lists.filter(|rows| !rows.is_empty()).collect();
                [b"[", &*lists.join(&b','), b"]"].concat().into()
            }
        };
        let mut response = reply::json_bytes(body);
        let known_leader = parts.iter().all(|(view, _)| view.is_live);
        let last_contact = parts.iter().map(|(view, _)| view.age).max().unwrap_or_default();
        stamp(
            &mut response,
            index,
            &View { registry: call.api.cluster.registry(), known_leader, last_contact },
            &self.options,
        );
        if self.options.cached {
            stamp_cache(&mut response, call);
            if !known_leader {
                response.headers_mut().insert(http::header::AGE, last_contact.as_secs().into());
            }
        }
        if answers.iter().any(|answer| answer.left_out) {
            reply::mark_filtered(&mut response);
        }
        response
    }

    /// Readers with the same query and permissions share the result.
    fn encode(&self, call: &Call<'_>, view: &CopyView, query: &StreamedQuery) -> SharedAnswer {
        let encode = || {
            let body = match query.answer(&view.registry, &view.access) {
                Answer::Json(body) => body,
                Answer::Absent | Answer::Ready(_) => Bytes::from_static(b"[]"),
            };
            SharedAnswer { body, left_out: view.access.left_out() }
        };
        let Some(key) = query.key().filter(|_| self.options.near.is_none()) else { return encode() };
        let key = format!("copy {} {:?}\n{key}", view.datacenter, view.access.fingerprint());
        call.api.answers.get(
            &key,
            AnswerAge { restore_generation: view.version, index: query.index(&view.registry) },
            encode,
        )
    }
}
