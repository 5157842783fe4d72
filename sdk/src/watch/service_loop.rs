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
use super::change_stream::{ChangeStream, Identity};
use super::fallback::FallbackSource;
use super::last_good_file::{LastGood, Store, Writer};
use super::lineage::Lineage;
use super::mass_removal::{MassRemovalGuard, MassRemovalSettings, RemovalDecision};
use super::prepared_query;
use super::query_loop::{no_leader, query_settings, read_options};
use super::removal_check::RemovalCheck;
use super::rows::{endpoints, is_unheard};
use super::service_state::{Origin, ServiceState};
use crate::catalog::{Change, Member, Snapshot};
use crate::endpoint::Endpoint;
use crate::error::{Error, chain};
use crate::net::{Dialer, Tasks};
use crate::registry::{ApiResponse, Followed, RegistryHandle, read_meta, response_meta};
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
    /// That of the last complete response that was published.
    lineage: Lineage,
    /// Told of endpoints that declare mutual TLS.
    mesh_seen: Arc<Notify>,
}

/// A usable response.
struct Rows {
    meta: ReadMeta,
    lineage: Lineage,
    endpoints: Vec<Endpoint>,
    /// For a change, the instances that left; `endpoints` are only those that are new or differ
    /// then.
    gone: Option<Vec<Identity>>,
    /// The whole response as JSON; none if it is not needed.
    body: Option<Bytes>,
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
        if let Some(query) = prepared_query::query_of(&self.service) {
            let connect = if self.is_connect { "?connect=true" } else { "" };
            let path = format!("/v1/query/{}/execute{connect}", escape(query));
            return Box::pin(self.poll(&path, fallback)).await;
        }
        let mut query = BlockingQuery::new(query_settings(&self.registry));
        let mut rate = TokenBucket::queries();
        loop {
            tokio::time::sleep_until(rate.take(Instant::now())).await;
            let follows = query.question().index.is_some();
            if !follows {
                // Close the stream: its changes are relative to its own rows, and other rows are
                // about to be published.
                self.changes = None;
            }
            let response = match self.shared.origin() {
                // Copies of remote services have no change streams.
                Origin::Registry if follows && self.datacenter().is_none() => {
                    self.next_change(&query).await
                }
                Origin::Registry => self.send(&query).await,
                _ => Box::pin(self.send_with_fallback(self.send(&query), &mut fallback)).await,
            };
            let old = self.shared.newest();
            let missing = match &response {
                Ok(rows) if rows.gone.is_none() => self.missing(&old, rows),
                Ok(_) | Err(_) => Vec::new(),
            };
            let reply = match &response {
                Ok(rows) => {
                    let empty = rows.gone.is_none() && rows.endpoints.is_empty();
                    Reply::Rows {
                        meta: rows.meta,
                        empty,
                        suspicious: !missing.is_empty(),
                    }
                }
                Err(error) => Reply::from_error(error),
            };
            let failures = query.failures();
            match (
                query.reply(reply, !old.members().is_empty(), fastrand::u32(..)),
                response,
            ) {
                (Step::Publish, Ok(rows)) => self.accept(rows).await,
                // A registry that lost its data may reach the same index with other rows.
                (Step::Unchanged, Ok(rows)) => self.accept(rows).await,
                (Step::Confirm, _) => {
                    warn!(
                        service = %self.service,
                        index = query.seen().0,
                        missing = missing.len(),
                        "registry index went backwards or endpoints are missing; confirming with \
                         the leader"
                    );
                }
                (Step::Doubt, Ok(rows)) => match self.check_removal(&rows, missing).await {
                    RemovalDecision::Believe => {
                        query.believe(rows.meta.index);
                        self.accept(rows).await;
                    }
                    RemovalDecision::Hold(after) => tokio::time::sleep(after).await,
                },
                (Step::Retry(after), response) => {
                    self.failed(response.err(), failures, after);
                    self.registry
                        .api()
                        .transport
                        .pause_until(Instant::now() + after)
                        .await;
                }
                // Only responses are published or withheld.
                (Step::Publish | Step::Unchanged | Step::Doubt, Err(_)) => {}
            }
        }
    }

    /// Executes a prepared query at intervals. After a failure the last result stays.
    async fn poll(&mut self, path: &str, mut fallback: FallbackSource) {
        let mut failures = 0_u32;
        loop {
            let has_responded = self.shared.origin() == Origin::Registry;
            let response = match has_responded {
                true => self.execute(path).await,
                false => {
                    self.send_with_fallback(self.execute(path), &mut fallback)
                        .await
                }
            };
            let pause = prepared_query::pause();
            match response {
                Ok(mut rows) => {
                    let body = rows.body.take();
                    let index = rows.meta.index;
                    let before = self.shared.newest().generation();
                    self.accept(rows).await;
                    // Most results repeat the previous one, and need no write to the disk.
                    if let (Some(writer), Some(body)) = (&self.writer, body)
                        && self.shared.newest().generation() != before
                    {
                        writer.write(LastGood::now(index, body));
                    }
                    failures = 0;
                }
                Err(error) => {
                    self.failed(Some(error), failures, pause);
                    failures = failures.saturating_add(1);
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Executes a prepared query at the leader, because a result has no index that would show it to
    /// be outdated.
    async fn execute(&self, path: &str) -> Result<Rows, Error> {
        let response = self
            .registry
            .api()
            .read_raw(path, &ReadOptions::default())
            .await?
            .success(&self.doing())?;
        let malformed = |error: serde_json::Error| Error::Answer {
            doing: self.doing(),
            source: error.into(),
        };
        let body = prepared_query::rows_of(&response.body).map_err(malformed)?;
        let meta = ReadMeta {
            index: Index(1),
            known_leader: true,
            last_contact: Duration::ZERO,
            consistency: None,
        };
        Ok(Rows {
            meta,
            lineage: Lineage::Unstated,
            endpoints: endpoints(&body).map_err(malformed)?,
            gone: None,
            body: Some(body),
        })
    }

    async fn accept(&mut self, rows: Rows) {
        self.removal_guard.settle();
        self.has_failed = false;
        self.lineage = rows.lineage;
        if rows
            .endpoints
            .iter()
            .any(|endpoint| endpoint.mesh_service.is_some())
        {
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
                let gone: Vec<(&str, &str)> =
                    gone.iter().map(|(node, id)| (&**id, &**node)).collect();
                old.changed(rows.endpoints, &gone, index)
            }
        };
        publish(
            &self.shared,
            self.registry.tasks(),
            &old,
            new,
            Origin::Registry,
        )
        .await;
        match self.datacenter() {
            Some(_) if !rows.meta.known_leader => {
                self.shared.cut_off(rows.meta.last_contact, Instant::now())
            }
            _ => self.shared.confirm(Instant::now()),
        }
    }

    /// Returns the endpoints that a complete response removes, if they are suspiciously many. A
    /// registry that was cut off has missed all heartbeats, and this client may be back before
    /// the first of them.
    fn missing(&self, old: &Snapshot, rows: &Rows) -> Vec<Arc<Member>> {
        let mut missing = self
            .removal_guard
            .missing(old, &rows.endpoints, rows.meta.index.0);
        let is_continuous = !self.has_failed
            && self.removal_guard.since().is_none()
            && rows.meta.index.0 > old.index();
        if is_continuous && self.lineage.explains(rows.lineage, missing.len()) {
            return Vec::new();
        }
        if self.has_failed
            && rows.endpoints.iter().all(|row| row.weight_effective() == 0)
            && let Some(Ok(entries)) = rows
                .body
                .as_deref()
                .map(serde_json::from_slice::<Vec<ServiceEntry>>)
        {
            let unheard = entries.iter().filter(|entry| is_unheard(entry));
            let known = unheard
                .filter_map(|entry| old.find(entry.service.id.as_str(), entry.node.node.as_str()));
            missing.extend(
                known
                    .filter(|member| member.endpoint().weight_effective() > 0)
                    .cloned(),
            );
        }
        missing
    }

    /// Connects to a few of the missing endpoints, and decides whether the update is applied.
    async fn check_removal(&mut self, rows: &Rows, missing: Vec<Arc<Member>>) -> RemovalDecision {
        let missing_count = missing.len();
        let dialed = self.removal_check.dial(missing, &rows.endpoints).await;
        let was_withheld = self.removal_guard.since().is_some();
        let verdict = self.removal_guard.weigh(dialed, Instant::now());
        let service = self.service.as_str();
        let listed = rows.endpoints.len();
        match (verdict, self.removal_guard.since()) {
            (RemovalDecision::Hold(_), Some(since)) => {
                let error = Error::Doubted {
                    service: service.to_owned(),
                    listed,
                    missing: missing_count,
                    answered: dialed.answered,
                    dialled: dialed.answered + dialed.failed,
                };
                if !was_withheld {
                    warn!(
                        service,
                        error = chain(&error),
                        "update withheld: removed endpoints still accept connections"
                    );
                }
                self.shared.withhold(since, missing_count, error);
            }
            _ => warn!(
                service,
                listed,
                missing = missing_count,
                reachable = dialed.answered,
                unreachable = dialed.failed,
                "applying an update that removes nearly all endpoints; the leader confirmed it"
            ),
        }
        verdict
    }

    /// Records a failure. Only the first one in a row is a warning.
    fn failed(&mut self, error: Option<Error>, failures_before: u32, retry_after: Duration) {
        let error = error.unwrap_or_else(|| no_leader(format!("watching {}", self.service)));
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
        if let Some(mut changes) = self.changes.take()
            && let Some(change) = changes.next(&doing).await?
        {
            if change.meta.known_leader || !self.registry.api().transport.leave(&changes.lines) {
                self.changes = Some(changes);
            }
            let gone = (!change.is_whole).then_some(change.gone);
            let lineage = if change.is_whole {
                Lineage::Broken
            } else {
                self.lineage
            };
            return Ok(Rows {
                meta: change.meta,
                lineage,
                endpoints: change.put,
                gone,
                body: change.body,
            });
        }
        // Open a stream: at the start, and after the server has ended one or lost its leader.
        match self
            .registry
            .api()
            .follow(&self.path(), &self.options(query))
            .await?
        {
            Followed::Whole(response) => self.rows(response),
            Followed::Lines(lines) => {
                let meta = read_meta(&doing, |name| lines.header(name))?;
                let lineage = Lineage::read(|name| lines.header(name));
                let mut changes = ChangeStream::new(lines, meta, self.writer.is_some());
                let ended = || Error::Answer {
                    doing: doing.clone(),
                    source: "the stream ended without a line".into(),
                };
                let first = changes.next(&doing).await?.ok_or_else(ended)?;
                self.changes = Some(changes);
                Ok(Rows {
                    meta: first.meta,
                    lineage,
                    endpoints: first.put,
                    gone: None,
                    body: first.body,
                })
            }
        }
    }

    async fn send(&self, query: &BlockingQuery) -> Result<Rows, Error> {
        self.rows(
            self.registry
                .api()
                .read_raw(&self.path(), &self.options(query))
                .await?,
        )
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

    fn rows(&self, response: ApiResponse) -> Result<Rows, Error> {
        let doing = self.doing();
        let response = response.success(&doing)?;
        let meta = response_meta(&doing, &response)?;
        let endpoints = endpoints(&response.body).map_err(|error| Error::Answer {
            doing,
            source: error.into(),
        })?;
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
        sent: impl Future<Output = Result<Rows, Error>>,
        fallback: &mut FallbackSource,
    ) -> Result<Rows, Error> {
        tokio::pin!(sent);
        let failed = match tokio::time::timeout(FALLBACK_AFTER, &mut sent).await {
            Ok(Ok(rows)) => return Ok(rows),
            Ok(Err(error)) => Some(error),
            Err(_) => None,
        };
        let published = self.publish_fallback(fallback);
        tokio::pin!(published);
        if let Some(error) = failed {
            published.await;
            return Err(error);
        }
        tokio::select! {
            biased;
            response = &mut sent => {
                if response.is_err() {
                    published.await;
                }
                response
            }
            () = &mut published => sent.await,
        }
    }

    async fn publish_fallback(&self, fallback: &mut FallbackSource) {
        let Some(found) = fallback.find().await else {
            return;
        };
        if let Some(saved) = found.saved {
            self.shared.confirmed_at(saved, Instant::now());
        }
        let old = self.shared.newest();
        publish(
            &self.shared,
            self.registry.tasks(),
            &old,
            old.next(found.endpoints, found.index),
            found.origin,
        )
        .await;
    }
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
    if state.publish(new, origin) {
        let shared = Arc::clone(state);
        let built = tasks.spawn_blocking(move || shared.build_pickers());
        // After the timeout the task continues in the background; it has no result to wait for.
        let _ = tokio::time::timeout(PICKERS_WAIT, built).await;
    }
    state.notify();
}
