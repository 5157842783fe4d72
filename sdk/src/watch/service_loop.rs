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
use callboard_proto::api::meta::{FILTERED_BY_ACLS, MISSING_PERMISSION, ReadMeta};
use callboard_proto::api::query::{ReadOptions, SLOTS_PARAM, escape};
use callboard_proto::{Index, ServiceName, spill};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::blocking_query::{BlockingQuery, Reply, Step};
use super::change_stream::{ChangeStream, Identity};
use super::fallback::FallbackSource;
use super::last_good_file::{LastGood, Store, Writer};
use super::line_reader::{LineReader, unusable};
use super::lineage::Lineage;
use super::mass_removal::{MassRemovalGuard, MassRemovalSettings, RemovalDecision};
use super::prepared_query;
use super::query_loop::{no_leader, query_settings, read_options};
use super::removal_check::RemovalCheck;
use super::rows::endpoints;
use super::service_state::{Origin, ServiceState};
use super::silence;
use crate::balance::SnapshotSource as _;
use crate::endpoint::{Endpoint, HiddenBy};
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
/// The longest wait of a query while instances are hidden. Consul ends no wait for a changed policy,
/// and no server notices a change between two queries.
const HIDDEN_WAIT: Duration = Duration::from_secs(5);

pub(crate) struct ServiceLoop {
    service: ServiceName,
    registry: RegistryHandle,
    shared: Arc<ServiceState>,
    /// Writes usable responses to disk.
    writer: Option<Writer>,
    removal_guard: MassRemovalGuard,
    removal_check: RemovalCheck,
    /// How many silent instances the snapshot has that the registry has removed.
    kept_len: usize,
    changes: Option<ChangeStream>,
    is_connect: bool,
    /// Whether a query has failed since the last published response.
    has_failed: bool,
    /// The lineage of the last complete response that was published.
    lineage: Lineage,
    /// Notified when an endpoint declares mutual TLS, for which the client needs its certificate.
    certificate_needed: Arc<Notify>,
}

/// A usable response: the full list of a service's endpoints, or a delta.
struct ServiceUpdate {
    meta: ReadMeta,
    lineage: Lineage,
    endpoints: Vec<Endpoint>,
    /// `None` for a full list. For a delta, the instances that left; `endpoints` then has only
    /// those that are new or differ.
    removed: Option<Vec<Identity>>,
    /// The whole response as JSON; none if it is not needed.
    body: Option<Bytes>,
    /// The permission for lack of which instances are missing.
    hidden_by: Option<HiddenBy>,
}

impl ServiceUpdate {
    /// Returns whether this is the full list of endpoints, and not a delta.
    fn is_full_list(&self) -> bool {
        self.removed.is_none()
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
        certificate_needed: Arc<Notify>,
    ) -> Self {
        Self {
            service,
            writer: store.map(|store| store.start(registry.tasks())),
            registry: registry.clone(),
            shared,
            removal_guard: MassRemovalGuard::new(removal),
            removal_check: RemovalCheck::new(endpoint_dialer, &removal),
            kept_len: 0,
            changes: None,
            is_connect: false,
            has_failed: false,
            lineage: Lineage::Broken,
            certificate_needed,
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
            let path = format!("/v1/query/{}/execute{connect}", escape(query.name));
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
    ) -> Result<ServiceUpdate, Error> {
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

    /// Handles one response in the watch of a service. The state machine `query` decides whether it
    /// is published, confirmed with the leader first, or counted as a failure. A confirmed mass
    /// removal may still be withheld. Includes any pause, so the next query is due on return.
    async fn handle_response(
        &mut self,
        query: &mut BlockingQuery,
        response: Result<ServiceUpdate, Error>,
    ) {
        // Look for a suspicious mass removal. Only a full list can lose endpoints silently, because
        // a delta names each one that left.
        let old = self.shared.newest();
        let missing = match &response {
            Ok(update) if update.is_full_list() && !self.has_lost_permission(update) => {
                self.missing(&old, update)
            }
            Ok(_) | Err(_) => Vec::new(),
        };

        let reply = match &response {
            Ok(update) => Reply::Rows {
                meta: update.meta,
                empty: update.is_full_list() && update.endpoints.is_empty(),
                suspicious: !missing.is_empty(),
            },
            Err(error) => Reply::from_error(error),
        };
        let failures_before = query.failures();
        let has_endpoints = old.members().len() > self.kept_len;
        let step = query.reply(reply, has_endpoints, fastrand::u32(..));

        match (step, response) {
            // An unchanged index is published too: a registry that lost its data may reach the same
            // index with other rows.
            (Step::Publish | Step::Unchanged, Ok(update)) => self.accept(update).await,
            // `query` now directs the next request to the leader, so only the log is left to do.
            (Step::Confirm, _) => warn!(
                service = %self.service,
                index = query.seen().0,
                missing = missing.len(),
                "registry index went backwards or endpoints are missing; confirming with the leader"
            ),
            // The leader has confirmed the mass removal. Test whether the endpoints are really
            // down.
            (Step::Doubt, Ok(update)) => match self.check_removal(&update, missing).await {
                RemovalDecision::Believe => {
                    query.believe(update.meta.index);
                    self.accept(update).await;
                }
                RemovalDecision::Hold(after) => tokio::time::sleep(after).await,
            },
            (Step::Retry(after), response) => {
                self.record_failure(response.err(), failures_before, after);
                let transport = &self.registry.api().transport;
                transport.pause_until(Instant::now() + after).await;
            }
            // Cannot happen: an error always gives `Step::Retry`.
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
                Ok(update) => {
                    self.accept_polled(update).await;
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
    async fn accept_polled(&mut self, mut update: ServiceUpdate) {
        // Most results repeat the previous one. Without the body, `accept` writes nothing to disk.
        let body = update.body.take();
        let index = update.meta.index;
        let generation_before = self.shared.newest().generation();
        self.accept(update).await;

        if let (Some(writer), Some(body)) = (&self.writer, body)
            && self.shared.newest().generation() != generation_before
        {
            writer.write(LastGood::now(index, body));
        }
    }

    /// Executes a prepared query at the leader, because a result has no index that would show it to
    /// be outdated.
    async fn execute(&self, path: &str) -> Result<ServiceUpdate, Error> {
        let api = self.registry.api();
        let datacenter = prepared_query::query_of(&self.service).and_then(|query| query.datacenter);
        let options = ReadOptions {
            datacenter: datacenter.map(Into::into),
            ..ReadOptions::default()
        };
        let response = api.read_for_watch(path, &options).await?;
        let operation = self.operation();
        let response = response.success(&operation)?;

        let malformed = |error: serde_json::Error| unusable(&operation, error);
        let body = prepared_query::rows_of(&response.body).map_err(malformed)?;
        let endpoints = endpoints(&body).map_err(malformed)?;

        // Index 0 would mean that nothing is known.
        let meta = ReadMeta {
            index: Index(1),
            known_leader: true,
            last_contact: Duration::ZERO,
            consistency: None,
        };
        Ok(ServiceUpdate {
            meta,
            lineage: Lineage::Unstated,
            endpoints,
            removed: None,
            body: Some(body),
            hidden_by: hidden_by(&response),
        })
    }

    /// Applies a trusted update from the registry, which is a full list of endpoints or a delta.
    /// Saves it to the cache file, publishes the new snapshot to balancers and subscribers, and
    /// records how fresh it is.
    async fn accept(&mut self, mut update: ServiceUpdate) {
        // This update supersedes any mass removal that was being withheld, so reset the guard.
        self.removal_guard.settle();
        self.has_failed = false;
        // The lineage identifies the history of the server's data. `Self::missing` compares it with
        // that of the next full list, to tell deregistrations from a loss of data.
        self.lineage = update.lineage;
        let old = self.shared.newest();
        self.correct_silences(&old, &mut update);
        self.note_hidden(update.hidden_by);

        // An endpoint in the mesh is called with mutual TLS, so have the client obtain its
        // certificate.
        if update
            .endpoints
            .iter()
            .any(|row| row.mesh_service.is_some())
        {
            self.certificate_needed.notify_one();
        }
        if let (Some(writer), Some(body)) = (&self.writer, update.body) {
            writer.write(LastGood::now(update.meta.index, body));
        }

        let turned_silent = turned_silent(&old, &update.endpoints);
        let index = update.meta.index.0;
        let new = match &update.removed {
            None => old.next(update.endpoints, index),
            Some(removed) => {
                // A delta. The stream identifies an instance by (node, ID), a snapshot by (ID,
                // node).
                let removed: Vec<(&str, &str)> =
                    removed.iter().map(|(node, id)| (&**id, &**node)).collect();
                old.changed(update.endpoints, &removed, index)
            }
        };
        let tasks = self.registry.tasks();
        let silent = turned_silent.iter();
        let silent = silent.filter_map(|(node, id)| new.find(id, node));
        self.removal_check.find_ended(silent, tasks);
        publish(&self.shared, tasks, &old, new, Origin::Registry).await;

        // For a service in another datacenter, the local registry serves a copy. It reports no
        // known leader while the link to that datacenter is down. The data is then as old as the
        // last contact, and does not count as confirmed now.
        let is_link_down = self.datacenter().is_some() && !update.meta.known_leader;
        if is_link_down {
            self.shared
                .cut_off(update.meta.last_contact, Instant::now());
        } else {
            self.shared.confirm(Instant::now());
        }
    }

    /// Makes a response of Consul, which states no lineage, treat silent instances as Callboard does.
    fn correct_silences(&mut self, old: &Snapshot, update: &mut ServiceUpdate) {
        self.kept_len = 0;
        if update.lineage != Lineage::Unstated || !update.is_full_list() {
            return;
        }

        silence::keep_failures(old, &mut update.endpoints);
        if !self.has_lost_permission(update) {
            let kept = silence::last_resorts(old, &update.endpoints);
            self.kept_len = kept.len();
            update.endpoints.extend(kept);
        }
    }

    /// Returns whether access control has begun to hide instances, which explains why they are
    /// missing. That it still hides some explains nothing.
    fn has_lost_permission(&self, update: &ServiceUpdate) -> bool {
        update.hidden_by.is_some() && update.hidden_by != self.shared.hidden_by()
    }

    /// Records whether access control hides instances, and logs a change of that.
    fn note_hidden(&self, hidden_by: Option<HiddenBy>) {
        if self.shared.set_hidden_by(hidden_by) == hidden_by {
            return;
        }

        let service = self.service.as_str();
        match hidden_by {
            Some(by) => warn!(
                service,
                missing = by.as_str(),
                "access control hides instances; add the permission to a policy of the token"
            ),
            None => info!(service, "access control hides no instance any more"),
        }
    }

    /// Returns the endpoints that a complete response removes, if they are suspiciously many.
    fn missing(&self, old: &Snapshot, update: &ServiceUpdate) -> Vec<Arc<Member>> {
        let index = update.meta.index.0;
        let missing = self.removal_guard.missing(old, &update.endpoints, index);

        // If the response continues the history of the previous one, no data was lost in between:
        // the missing endpoints were deregistered.
        let is_withholding = self.removal_guard.since().is_some();
        let is_continuous = !self.has_failed && !is_withholding && index > old.index();
        if is_continuous && self.lineage.explains(update.lineage, missing.len()) {
            return Vec::new();
        }
        missing
    }

    /// Decides whether to apply an update that removes suspiciously many endpoints, after the
    /// leader has confirmed it. Connects to a few of the `missing` endpoints. If any still accepts,
    /// the registry may have lost data, so the update is withheld for a limited time.
    async fn check_removal(
        &mut self,
        update: &ServiceUpdate,
        missing: Vec<Arc<Member>>,
    ) -> RemovalDecision {
        let missing_count = missing.len();
        let dialed = self.removal_check.dial(missing, &update.endpoints).await;
        let was_withheld = self.removal_guard.since().is_some();
        let decision = self.removal_guard.weigh(dialed, Instant::now());

        // The rest only reports the decision. The report of a withheld update needs the time since
        // when it is withheld, which the guard has cleared if it decided to apply the update.
        let service = self.service.as_str();
        let listed = update.endpoints.len();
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
        // Let the application see, in the status of the watch, that an update is withheld and why.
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
        let error = error.unwrap_or_else(|| no_leader(self.operation()));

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

    /// Waits for the next update of the service. Reads it from the open change stream, an endless
    /// response with a line for each change. Without one, asks for a new stream; a server that has
    /// no streams, such as Consul, treats that as a blocking query.
    async fn next_change(&mut self, query: &BlockingQuery) -> Result<ServiceUpdate, Error> {
        // Take the stream out of `self`, so that an early return with an error drops and closes it.
        if let Some(mut stream) = self.changes.take()
            && let Some(change) = stream.next().await?
        {
            let hidden_by = stream.reader.hidden_by;
            if stream.reader.stays_open(self.registry.api()) {
                self.changes = Some(stream);
            }

            // A full list in the middle of a stream means that the stream has started over. Its
            // history (lineage) is then unknown, so a mass removal in it must be checked.
            let (lineage, removed) = if change.is_full_list {
                (Lineage::Broken, None)
            } else {
                (self.lineage, Some(change.removed))
            };
            return Ok(ServiceUpdate {
                meta: change.meta,
                lineage,
                endpoints: change.upserts,
                removed,
                body: change.body,
                hidden_by,
            });
        }

        // There is no stream at the start, and after the server has ended one or lost its leader.
        self.open_stream(query, &self.operation()).await
    }

    /// Asks for a change stream, and returns the complete rows with which it begins.
    async fn open_stream(
        &mut self,
        query: &BlockingQuery,
        operation: &str,
    ) -> Result<ServiceUpdate, Error> {
        let api = self.registry.api();
        let lines = match api.follow(&self.path(), &self.options(query)).await? {
            QueryResponse::Stream(lines) => lines,
            // A server without change streams has treated the request as a blocking query.
            QueryResponse::Complete(response) => return self.decode(response),
        };

        let meta = read_meta(operation, |name| lines.header(name))?;
        let lineage = Lineage::read(|name| lines.header(name));
        let keeps_rows = self.writer.is_some();
        let mut stream = ChangeStream::new(LineReader::new(lines, meta, operation), keeps_rows);
        let Some(first) = stream.next().await? else {
            return Err(unusable(operation, "the stream ended without a line"));
        };

        let hidden_by = stream.reader.hidden_by;
        self.changes = Some(stream);
        Ok(ServiceUpdate {
            meta: first.meta,
            lineage,
            endpoints: first.upserts,
            removed: None,
            body: first.body,
            hidden_by,
        })
    }

    async fn send(&self, query: &BlockingQuery) -> Result<ServiceUpdate, Error> {
        let api = self.registry.api();
        let response = api
            .read_for_watch(&self.path(), &self.options(query))
            .await?;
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
        if self.shared.hidden_by().is_some() {
            options.wait = options.wait.map(|wait| wait.min(HIDDEN_WAIT));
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

    /// Describes the watch in errors.
    fn operation(&self) -> String {
        format!("watching {}", self.service)
    }

    /// Decodes a complete response.
    fn decode(&self, response: ApiResponse) -> Result<ServiceUpdate, Error> {
        let operation = self.operation();
        let response = response.success(&operation)?;

        let meta = response_meta(&operation, &response)?;
        let endpoints = endpoints(&response.body).map_err(|error| unusable(&operation, error))?;
        let lineage = Lineage::read(|name| response.headers.get(name)?.to_str().ok());
        Ok(ServiceUpdate {
            meta,
            lineage,
            endpoints,
            removed: None,
            hidden_by: hidden_by(&response),
            body: Some(response.body),
        })
    }

    /// Sends a query, and publishes endpoints of the fallback source when the response is late or
    /// an error.
    async fn send_with_fallback(
        &self,
        query: impl Future<Output = Result<ServiceUpdate, Error>>,
        fallback: &mut FallbackSource,
    ) -> Result<ServiceUpdate, Error> {
        tokio::pin!(query);
        match tokio::time::timeout(FALLBACK_AFTER, &mut query).await {
            Ok(Ok(update)) => return Ok(update),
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

/// Returns the permission for lack of which a response leaves instances out.
fn hidden_by(response: &ApiResponse) -> Option<HiddenBy> {
    let permission = response.header(MISSING_PERMISSION).unwrap_or_default();
    (response.header(FILTERED_BY_ACLS) == Some("true")).then(|| HiddenBy::named(permission))
}

/// Returns the rows that are silent, and were not in the snapshot `old`.
fn turned_silent(old: &Snapshot, rows: &[Endpoint]) -> Vec<Identity> {
    let was_silent = |row: &Endpoint| {
        let before = old.find(row.id(), row.node());
        before.is_some_and(|member| member.endpoint().is_silent())
    };
    rows.iter()
        .filter(|row| row.is_silent() && !was_silent(row))
        .map(|row| (row.node().to_owned(), row.id().to_owned()))
        .collect()
}

/// Publishes endpoints. Subscribers are notified when the new pickers are built, or after
/// [`PICKERS_WAIT`] unless it is the first snapshot.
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

        // The task has no result, and continues in the background after the timeout.
        if old.generation() == 0 {
            // The first calls wait for this notification, and have no earlier pickers to use.
            let _ = built.await;
        } else {
            let _ = tokio::time::timeout(PICKERS_WAIT, built).await;
        }
    }
    state.notify();
}
