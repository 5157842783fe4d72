//! The task that watches one service: follows its change stream, or sends blocking queries, and
//! publishes snapshots.
//!
//! The first rows, and those after an error, are read by queries that do not block. Then the server
//! is asked for changes; one without change streams treats the request as a blocking query.
//! [`BlockingQuery`] decides what a response means. This task owns the timing: timeouts beyond the
//! server's wait, waits after failures, the rate limit, and when the fallback source is used
//! because no server has responded yet.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::api::meta::ReadMeta;
use callboard_proto::api::query::{ReadOptions, SLOTS_PARAM, escape};
use callboard_proto::{Index, ServiceName, spill};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::blocking_query::{BlockingQuery, Reply, Step};
use super::change_stream::{ChangeStream, Identity, unusable};
use super::fallback::FallbackSource;
use super::last_good_file::{LastGood, Store, Writer};
use super::lineage::Lineage;
use super::mass_removal::{MassRemovalGuard, MassRemovalSettings, RemovalDecision, is_callable};
use super::prepared_query;
use super::query_loop::{no_leader, query_settings, read_options};
use super::removal_check::RemovalCheck;
use super::rows::{endpoints, only_misses_heartbeats};
use super::service_state::{Origin, ServiceState};
use crate::endpoint::Endpoint;
use crate::error::{Error, chain};
use crate::net::{Dialer, Tasks};
use crate::registry::{ApiResponse, QueryResponse, RegistryHandle, read_meta, response_meta};
use crate::snapshot::{Change, Member, Snapshot};
use crate::token_bucket::TokenBucket;

/// How long subscribers, and the next query, wait for the pickers of a new snapshot.
const PICKERS_WAIT: Duration = Duration::from_millis(100);
/// How long the first query may be pending before the fallback source is used.
const FALLBACK_AFTER: Duration = Duration::from_millis(25);
/// The longest wait of a query for a remote service. A link that fails between two queries does not
/// end the second.
const REMOTE_WAIT: Duration = Duration::from_secs(10);

pub(crate) struct ServiceLoop {
    service: ServiceName,
    registry: RegistryHandle,
    shared: Arc<ServiceState>,
    /// Writes usable responses to disk.
    writer: Option<Writer>,
    removal_guard: MassRemovalGuard,
    removal_check: RemovalCheck,
    changes: Option<ChangeStream>,
    is_connect: bool,
    /// Whether a query has failed since the last published response.
    has_failed: bool,
    /// The lineage of the last complete response that was published.
    lineage: Lineage,
    /// Notified when an endpoint declares mutual TLS, for which the client needs its certificate.
    mesh_seen: Arc<Notify>,
}

/// A usable response.
struct Rows {
    meta: ReadMeta,
    lineage: Lineage,
    endpoints: Vec<Endpoint>,
    /// None for a complete response. For a change, the instances that left; `endpoints` then has
    /// only those that are new or differ.
    gone: Option<Vec<Identity>>,
    /// The whole response as JSON; none if it is not needed.
    body: Option<Bytes>,
}

impl Rows {
    /// Returns whether these are all rows of the service, and not a change.
    fn is_complete(&self) -> bool {
        self.gone.is_none()
    }
}

impl ServiceLoop {
    pub(crate) fn new(
        service: ServiceName,
        registry: &RegistryHandle,
        shared: Arc<ServiceState>,
        store: Option<Store>,
        removal: MassRemovalSettings,
        endpoint_dialer: Option<Dialer>,
        mesh_seen: Arc<Notify>,
    ) -> Self {
        Self {
            service,
            writer: store.map(|store| store.start(registry.tasks())),
            registry: registry.clone(),
            shared,
            removal_guard: MassRemovalGuard::new(removal),
            removal_check: RemovalCheck::new(endpoint_dialer, &removal),
            changes: None,
            is_connect: false,
            has_failed: false,
            lineage: Lineage::Broken,
            mesh_seen,
        }
    }

    /// Follows the proxies and the native instances of the service instead of its instances.
    pub(crate) fn connect(self) -> Self {
        Self {
            is_connect: true,
            ..self
        }
    }

    /// Runs until it is dropped. `fallback` supplies endpoints until the registry responds.
    pub(crate) async fn run(mut self, mut fallback: FallbackSource) {
        fallback.prepare();

        // The registry cannot block on a prepared query.
        if let Some(query) = prepared_query::query_of(&self.service) {
            let connect = if self.is_connect { "?connect=true" } else { "" };
            let path = format!("/v1/query/{}/execute{connect}", escape(query));
            return Box::pin(self.poll(&path, fallback)).await;
        }

        let mut query = BlockingQuery::new(query_settings(&self.registry));
        let mut rate = TokenBucket::queries();
        loop {
            tokio::time::sleep_until(rate.take(Instant::now())).await;
            let response = self.fetch(&query, &mut fallback).await;
            self.handle_response(&mut query, response).await;
        }
    }

    /// Gets the next response: from the change stream where possible, otherwise with a query.
    async fn fetch(
        &mut self,
        query: &BlockingQuery,
        fallback: &mut FallbackSource,
    ) -> Result<Rows, Error> {
        let waits_for_change = query.question().index.is_some();
        if !waits_for_change {
            // Close the stream: its changes are relative to its own rows, and other rows are about
            // to be published.
            self.changes = None;
        }

        if !self.has_responded() {
            // Boxed, because only the start of a watch needs this large future.
            return Box::pin(self.send_with_fallback(self.send(query), fallback)).await;
        }

        // Copies of remote services have no change streams.
        if waits_for_change && self.datacenter().is_none() {
            self.next_change(query).await
        } else {
            self.send(query).await
        }
    }

    /// Publishes a response, withholds it or records its failure, as `query` decides. Returns when
    /// the next query is due.
    async fn handle_response(&mut self, query: &mut BlockingQuery, response: Result<Rows, Error>) {
        // A change names the instances that left. Only a complete response can lose some silently.
        let old = self.shared.newest();
        let missing = match &response {
            Ok(rows) if rows.is_complete() => self.missing(&old, rows),
            Ok(_) | Err(_) => Vec::new(),
        };

        let reply = match &response {
            Ok(rows) => Reply::Rows {
                meta: rows.meta,
                empty: rows.is_complete() && rows.endpoints.is_empty(),
                suspicious: !missing.is_empty(),
            },
            Err(error) => Reply::from_error(error),
        };
        let failures_before = query.failures();
        let has_endpoints = !old.members().is_empty();
        let step = query.reply(reply, has_endpoints, fastrand::u32(..));

        match (step, response) {
            // An unchanged index is published too: a registry that lost its data may reach the same
            // index with other rows.
            (Step::Publish | Step::Unchanged, Ok(rows)) => self.accept(rows).await,
            (Step::Confirm, _) => warn!(
                service = %self.service,
                index = query.seen().0,
                missing = missing.len(),
                "registry index went backwards or endpoints are missing; confirming with the leader"
            ),
            (Step::Doubt, Ok(rows)) => match self.check_removal(&rows, missing).await {
                RemovalDecision::Believe => {
                    query.believe(rows.meta.index);
                    self.accept(rows).await;
                }
                RemovalDecision::Hold(after) => tokio::time::sleep(after).await,
            },
            (Step::Retry(after), response) => {
                self.record_failure(response.err(), failures_before, after);
                let transport = &self.registry.api().transport;
                transport.pause_until(Instant::now() + after).await;
            }
            // Only responses are published or withheld.
            (Step::Publish | Step::Unchanged | Step::Doubt, Err(_)) => {}
        }
    }

    /// Returns whether the registry has ever responded, which ends the use of the fallback source.
    fn has_responded(&self) -> bool {
        self.shared.origin() == Origin::Registry
    }

    /// Executes a prepared query at intervals. After a failure the last result stays.
    async fn poll(&mut self, path: &str, mut fallback: FallbackSource) {
        let mut failures = 0_u32;
        loop {
            let response = if self.has_responded() {
                self.execute(path).await
            } else {
                self.send_with_fallback(self.execute(path), &mut fallback)
                    .await
            };

            let pause = prepared_query::pause();
            match response {
                Ok(rows) => {
                    self.accept_polled(rows).await;
                    failures = 0;
                }
                Err(error) => {
                    self.record_failure(Some(error), failures, pause);
                    failures = failures.saturating_add(1);
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Publishes the result of a prepared query, and saves it if it differs from the last one.
    async fn accept_polled(&mut self, mut rows: Rows) {
        // Most results repeat the previous one. Without the body, `accept` writes nothing to disk.
        let body = rows.body.take();
        let index = rows.meta.index;
        let generation_before = self.shared.newest().generation();
        self.accept(rows).await;

        if let (Some(writer), Some(body)) = (&self.writer, body)
            && self.shared.newest().generation() != generation_before
        {
            writer.write(LastGood::now(index, body));
        }
    }

    /// Executes a prepared query at the leader, because a result has no index that would show it to
    /// be outdated.
    async fn execute(&self, path: &str) -> Result<Rows, Error> {
        let api = self.registry.api();
        let response = api.read_raw(path, &ReadOptions::default()).await?;
        let doing = self.doing();
        let response = response.success(&doing)?;

        let malformed = |error: serde_json::Error| unusable(&doing, error);
        let body = prepared_query::rows_of(&response.body).map_err(malformed)?;
        let endpoints = endpoints(&body).map_err(malformed)?;

        // Index 0 would mean that nothing is known.
        let meta = ReadMeta {
            index: Index(1),
            known_leader: true,
            last_contact: Duration::ZERO,
            consistency: None,
        };
        Ok(Rows {
            meta,
            lineage: Lineage::Unstated,
            endpoints,
            gone: None,
            body: Some(body),
        })
    }

    /// Makes a response the current state of the service: saves it, publishes it, and records how
    /// fresh it is.
    async fn accept(&mut self, rows: Rows) {
        self.removal_guard.settle();
        self.has_failed = false;
        self.lineage = rows.lineage;

        if rows.endpoints.iter().any(|row| row.mesh_service.is_some()) {
            self.mesh_seen.notify_one();
        }
        if let (Some(writer), Some(body)) = (&self.writer, rows.body) {
            writer.write(LastGood::now(rows.meta.index, body));
        }

        let old = self.shared.newest();
        let index = rows.meta.index.0;
        let new = match &rows.gone {
            None => old.next(rows.endpoints, index),
            Some(gone) => {
                // The stream names the node first, a snapshot the ID.
                let gone: Vec<(&str, &str)> =
                    gone.iter().map(|(node, id)| (&**id, &**node)).collect();
                old.changed(rows.endpoints, &gone, index)
            }
        };
        let tasks = self.registry.tasks();
        publish(&self.shared, tasks, &old, new, Origin::Registry).await;

        // The copy of a remote service has no known leader while the link to its datacenter is
        // down.
        let is_cut_off = self.datacenter().is_some() && !rows.meta.known_leader;
        if is_cut_off {
            self.shared.cut_off(rows.meta.last_contact, Instant::now());
        } else {
            self.shared.confirm(Instant::now());
        }
    }

    /// Returns the endpoints that a complete response removes, if they are suspiciously many.
    fn missing(&self, old: &Snapshot, rows: &Rows) -> Vec<Arc<Member>> {
        let index = rows.meta.index.0;
        let mut missing = self.removal_guard.missing(old, &rows.endpoints, index);

        // If the response continues the history of the previous one, no data was lost in between:
        // the missing endpoints were deregistered.
        let is_withholding = self.removal_guard.since().is_some();
        let is_continuous = !self.has_failed && !is_withholding && index > old.index();
        if is_continuous && self.lineage.explains(rows.lineage, missing.len()) {
            return Vec::new();
        }

        // A registry that was cut off has missed all heartbeats, and this client may be back before
        // the first of them. Then all instances are listed as critical although they still serve.
        if self.has_failed && rows.endpoints.iter().all(|row| row.weight_effective() == 0) {
            missing.extend(members_without_heartbeats(old, rows));
        }
        missing
    }

    /// Connects to a few of the missing endpoints, and decides whether the update is applied.
    async fn check_removal(&mut self, rows: &Rows, missing: Vec<Arc<Member>>) -> RemovalDecision {
        let missing_count = missing.len();
        let dialed = self.removal_check.dial(missing, &rows.endpoints).await;
        let was_withheld = self.removal_guard.since().is_some();
        let decision = self.removal_guard.weigh(dialed, Instant::now());

        // The guard has a start time only while it withholds the update.
        let service = self.service.as_str();
        let listed = rows.endpoints.len();
        let Some(since) = self.removal_guard.since() else {
            warn!(
                service,
                listed,
                missing = missing_count,
                reachable = dialed.answered,
                unreachable = dialed.failed,
                "applying an update that removes nearly all endpoints; the leader confirmed it"
            );
            return decision;
        };

        let error = Error::Doubted {
            service: service.to_owned(),
            listed,
            missing: missing_count,
            answered: dialed.answered,
            dialled: dialed.answered + dialed.failed,
        };
        // The update is checked several times, but logged once.
        if !was_withheld {
            warn!(
                service,
                error = chain(&error),
                "update withheld: removed endpoints still accept connections"
            );
        }
        self.shared.withhold(since, missing_count, error);
        decision
    }

    /// Records a failure. Only the first one in a row is a warning. Without `error`, there was a
    /// response that must not replace the snapshot.
    fn record_failure(
        &mut self,
        error: Option<Error>,
        failures_before: u32,
        retry_after: Duration,
    ) {
        let error = error.unwrap_or_else(|| no_leader(self.doing()));

        let text = chain(&error);
        let retry_ms = retry_after.as_millis() as u64;
        if failures_before == 0 {
            warn!(
                service = %self.service,
                error = text,
                retry_ms,
                "watch failed; keeping the last snapshot"
            );
        } else {
            debug!(service = %self.service, error = text, retry_ms, "watch failed again");
        }

        self.has_failed = true;
        self.shared.fail(error);
    }

    /// Waits for a change: with a change stream if the server has them, otherwise with a blocking
    /// query.
    async fn next_change(&mut self, query: &BlockingQuery) -> Result<Rows, Error> {
        let doing = self.doing();

        // The stream is taken out, so that an error closes it.
        if let Some(mut stream) = self.changes.take()
            && let Some(change) = stream.next(&doing).await?
        {
            // A server without a leader learns of no changes. Its stream is closed if there is
            // another server to follow.
            let transport = &self.registry.api().transport;
            let stays_open =
                change.meta.known_leader || !transport.record_leaderless(&stream.lines);
            if stays_open {
                self.changes = Some(stream);
            }

            // A whole list in the middle of a stream means that the stream has started over.
            let (lineage, gone) = if change.is_whole {
                (Lineage::Broken, None)
            } else {
                (self.lineage, Some(change.gone))
            };
            return Ok(Rows {
                meta: change.meta,
                lineage,
                endpoints: change.put,
                gone,
                body: change.body,
            });
        }

        // There is no stream at the start, and after the server has ended one or lost its leader.
        self.open_stream(query, &doing).await
    }

    /// Asks for a change stream, and returns the complete rows with which it begins.
    async fn open_stream(&mut self, query: &BlockingQuery, doing: &str) -> Result<Rows, Error> {
        let api = self.registry.api();
        let lines = match api.follow(&self.path(), &self.options(query)).await? {
            QueryResponse::Stream(lines) => lines,
            // A server without change streams has treated the request as a blocking query.
            QueryResponse::Complete(response) => return self.decode(response),
        };

        let meta = read_meta(doing, |name| lines.header(name))?;
        let lineage = Lineage::read(|name| lines.header(name));
        let keeps_rows = self.writer.is_some();
        let mut stream = ChangeStream::new(lines, meta, keeps_rows);
        let Some(first) = stream.next(doing).await? else {
            return Err(unusable(doing, "the stream ended without a line"));
        };

        self.changes = Some(stream);
        Ok(Rows {
            meta: first.meta,
            lineage,
            endpoints: first.put,
            gone: None,
            body: first.body,
        })
    }

    async fn send(&self, query: &BlockingQuery) -> Result<Rows, Error> {
        let api = self.registry.api();
        let response = api.read_raw(&self.path(), &self.options(query)).await?;
        self.decode(response)
    }

    /// Returns the datacenter that the name of the service contains.
    fn datacenter(&self) -> Option<&str> {
        spill::split(self.service.as_str()).1
    }

    fn options(&self, query: &BlockingQuery) -> ReadOptions {
        let mut options = read_options(query);
        if let Some(datacenter) = self.datacenter() {
            options.datacenter = Some(datacenter.into());
            options.wait = options.wait.map(|wait| wait.min(REMOTE_WAIT));
        }
        options
    }

    fn path(&self) -> String {
        let service = escape(spill::split(self.service.as_str()).0);
        let listing = if self.is_connect {
            "connect"
        } else {
            "service"
        };
        format!("/v1/health/{listing}/{service}?{SLOTS_PARAM}")
    }

    fn doing(&self) -> String {
        format!("watching {}", self.service)
    }

    /// Decodes a complete response.
    fn decode(&self, response: ApiResponse) -> Result<Rows, Error> {
        let doing = self.doing();
        let response = response.success(&doing)?;

        let meta = response_meta(&doing, &response)?;
        let endpoints = endpoints(&response.body).map_err(|error| unusable(&doing, error))?;
        let lineage = Lineage::read(|name| response.headers.get(name)?.to_str().ok());
        Ok(Rows {
            meta,
            lineage,
            endpoints,
            gone: None,
            body: Some(response.body),
        })
    }

    /// Sends a query, and publishes endpoints of the fallback source when the response is late or
    /// an error.
    async fn send_with_fallback(
        &self,
        query: impl Future<Output = Result<Rows, Error>>,
        fallback: &mut FallbackSource,
    ) -> Result<Rows, Error> {
        tokio::pin!(query);
        match tokio::time::timeout(FALLBACK_AFTER, &mut query).await {
            Ok(Ok(rows)) => return Ok(rows),
            Ok(Err(error)) => {
                self.publish_fallback(fallback).await;
                return Err(error);
            }
            Err(_elapsed) => {}
        }

        // The query goes on while the fallback source is read. Its rows make the fallback needless,
        // but its failure does not.
        let publishing = self.publish_fallback(fallback);
        tokio::pin!(publishing);
        tokio::select! {
            biased;
            response = &mut query => {
                if response.is_err() {
                    publishing.await;
                }
                response
            }
            () = &mut publishing => query.await,
        }
    }

    async fn publish_fallback(&self, fallback: &mut FallbackSource) {
        let Some(found) = fallback.find().await else {
            return;
        };

        // The age is recorded first, so that a subscriber sees it together with the snapshot.
        if let Some(saved) = found.saved {
            self.shared.confirmed_at(saved, Instant::now());
        }

        let old = self.shared.newest();
        let new = old.next(found.endpoints, found.index);
        publish(&self.shared, self.registry.tasks(), &old, new, found.origin).await;
    }
}

/// Returns the callable members of `old` that `rows` lists as critical only for missing heartbeats.
fn members_without_heartbeats(old: &Snapshot, rows: &Rows) -> Vec<Arc<Member>> {
    // Endpoints do not have their checks, so the response is decoded again.
    let Some(body) = &rows.body else {
        return Vec::new();
    };
    let entries: Vec<ServiceEntry> = serde_json::from_slice(body).unwrap_or_default();

    entries
        .iter()
        .filter(|entry| only_misses_heartbeats(entry))
        .filter_map(|entry| old.find(entry.service.id.as_str(), entry.node.node.as_str()))
        .filter(|member| is_callable(member))
        .cloned()
        .collect()
}

/// Publishes endpoints. Subscribers are notified when the new pickers are built, or after
/// [`PICKERS_WAIT`].
pub(super) async fn publish(
    state: &Arc<ServiceState>,
    tasks: &Tasks,
    old: &Snapshot,
    new: Snapshot,
    origin: Origin,
) {
    let index = new.index();
    let change = Change::between(old, &new);
    // The index may advance without a change to the endpoints, which must not wake subscribers.
    if old.index() != 0 && change.is_empty() && state.origin() == origin {
        return state.notify();
    }
    debug!(
        service = %new.service(), index, added = change.added.len(), removed = change.removed.len(),
        updated = change.updated.len(), endpoints = new.members().len(), "catalog changed"
    );

    let has_balancers = state.publish(new, origin);
    if has_balancers {
        let shared = Arc::clone(state);
        let built = tasks.spawn_blocking(move || shared.build_pickers());
        // After the timeout the task continues in the background; it has no result to wait for.
        let _ = tokio::time::timeout(PICKERS_WAIT, built).await;
    }
    state.notify();
}
