//! The task that keeps one registration correct: carries out what the [`ReconcilePlan`] says, and
//! reports the results to it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::CheckStatus;
use callboard_proto::api::agent::AgentService;
use callboard_proto::api::check::CheckUpdate;
use callboard_proto::api::query::escape;
use callboard_proto::check::DRAINING;
use callboard_proto::condition::Cause;
use callboard_proto::instance::STARTED_META;
use http::{Method, StatusCode};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::finding::Finding;
use super::identity::Identity;
use super::observed_state::ObservedState;
use super::reconcile_plan::{Act, ActResult, ReconcilePlan};
use super::service::Service;
use super::start_time::start_time_s;
use super::state::{Phase, SharedState};
use crate::error::{Error, chain};
use crate::registry::PresenceId;
use crate::registry::{Api, ApiResponse, Idempotency, decode, encode};

/// How often deregistering is tried.
const DEREGISTER_ATTEMPTS: u32 = 2;

/// The wait after a failed attempt to send changed attributes, before up to as much again is added
/// at random.
const UPDATE_RETRY: Duration = Duration::from_secs(1);

/// The minimum timeout of a request, however short the TTL is.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// What a response says about the instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InstanceState {
    /// The registry has it as it was registered.
    Correct,
    /// The registry does not know it, or has other data.
    Missing,
}

pub(super) struct Reconciler {
    api: Arc<Api>,
    service: Service,
    identity: Identity,
    state: Arc<SharedState>,
    plan: ReconcilePlan,
    observed: ObservedState,
    presence: Option<PresenceId>,
    // A heartbeat that takes longer counts as missed.
    timeout: Duration,
    // The watch may show a state from before a server restart, so the next comparison must query
    // the server.
    audit_needs_server: bool,
    // Another process has the ID; the instance is registered again under a new one.
    renamed: bool,
    // When changed attributes are sent again after a failure.
    update_retry_at: Option<Instant>,
}

impl Reconciler {
    pub(super) fn new(
        api: Arc<Api>,
        service: Service,
        identity: Identity,
        state: Arc<SharedState>,
        plan: ReconcilePlan,
        observed: ObservedState,
        presence: Option<PresenceId>,
    ) -> Self {
        let heartbeat_timeout = service.ttl.map_or(api.request_timeout, |ttl| ttl / 2);
        let timeout = api.request_timeout.min(heartbeat_timeout).max(TIMEOUT_MIN);

        Self {
            api,
            service,
            identity,
            state,
            plan,
            observed,
            presence,
            timeout,
            audit_needs_server: false,
            renamed: false,
            update_retry_at: None,
        }
    }

    /// Keeps the registration correct until the token is cancelled, then deregisters.
    pub(super) async fn run(mut self, end: CancellationToken) {
        let mut token = self.api.transport.token();
        while !end.is_cancelled() {
            // An agent keeps the registry up to date with the token of the last registration.
            let previous_token = std::mem::replace(&mut token, self.api.transport.token());
            if token != previous_token {
                self.state.attributes.resend();
            }

            match self.plan.next(Instant::now()) {
                Act::Rest(until) => self.rest(until, &end).await,
                // Requests are never cancelled: a registration in flight could arrive after the
                // deregistration.
                act => self.carry_out(act).await,
            }
        }

        // After a handover the instance stays, for the process that continues.
        if self.state.is_handed_over() {
            self.release_presence().await;
            self.state.publish(|state| state.phase = Phase::Gone);
            return;
        }
        self.deregister().await;
    }

    /// Waits until the next act is due at `until`, or handles the first event before that.
    async fn rest(&mut self, until: Instant, end: &CancellationToken) {
        let update_due = async {
            self.state.attributes.unconfirmed().await;
            if let Some(at) = self.update_retry_at {
                tokio::time::sleep_until(at).await;
            }
        };

        tokio::select! {
            // While the instance is not registered, the next registration carries the attributes.
            () = update_due, if self.plan.is_registered() => self.update_attributes().await,
            () = tokio::time::sleep_until(until) => {}
            () = self.state.wake.notified() => self.status_changed().await,
            Some(()) = async { self.presence.as_mut()?.changed().await.ok() } => {
                self.plan.presence_changed(Instant::now());
            }
            // A watch may lag, so a difference leads to a comparison, not yet to a registration.
            () = self.observed.changed() => {
                if self.observed_matches() == Some(false) {
                    self.plan.request_audit(Instant::now());
                }
            }
            () = end.cancelled() => {}
        }
    }

    /// Returns whether the registry shows the instance as it was registered; none without a watch.
    fn observed_matches(&self) -> Option<bool> {
        self.observed
            .matches(&self.service.request, self.service.instance_id())
    }

    /// Performs one step that keeps the instance registered: a registration, a heartbeat, or an
    /// audit, which compares the registry's copy with what was registered.
    ///
    /// Afterwards it lets `self.plan` schedule the next step, logs the result, and publishes it in
    /// the state that the application sees.
    async fn carry_out(&mut self, act: Act) {
        let registers_again =
            act == Act::Register && self.state.published.borrow().registrations > 0;
        self.plan.begin();
        // Read before the status, which is certain to be that of the drain then.
        let is_draining = self.state.is_draining();
        let finding = self.state.status();
        let status = finding.status;

        let mut used_new_connection = false;
        let result = match act {
            Act::Register => self.register(status).await,
            Act::Beat => {
                let response = self.send_heartbeat(finding).await;
                used_new_connection = response.as_ref().is_ok_and(|response| response.fresh);
                instance_state(response)
            }
            Act::Audit => self.audit().await,
            Act::Rest(_) => return,
        };

        let outcome = match &result {
            Ok(InstanceState::Correct) => ActResult::Done,
            Ok(InstanceState::Missing) => ActResult::Missing,
            Err(_) => ActResult::Failed,
        };
        let now = Instant::now();
        let jitter = fastrand::u32(..);
        self.plan.record_result(act, outcome, now, jitter);

        // Recording the result may have scheduled the next regular audit. A request for an early
        // audit must come after that, or it would be overwritten.
        match (act, outcome) {
            (Act::Register, ActResult::Done) => self.after_registration(registers_again, now),
            (Act::Beat, ActResult::Done) => self.after_heartbeat(used_new_connection, now),
            (Act::Audit, ActResult::Done) => self.audit_needs_server = false,
            _ => {}
        }

        // A response has just shown whether the clock is right.
        if outcome == ActResult::Done {
            self.correct_start_time();
        }

        // Log before publishing: `log` recognizes a repeated failure by the previously published
        // error.
        self.log(act, &result, registers_again);
        self.publish_result(act, result, status);
        if is_draining && act == Act::Beat && outcome == ActResult::Done {
            self.state.drain_confirmed.cancel();
        }

        // A registration lacks the check's output and other data that only heartbeats carry.
        if act == Act::Register && outcome == ActResult::Done && self.needs_first_heartbeat() {
            self.plan.request_heartbeat();
        }
    }

    /// Adjusts the next audit after a successful registration. The server has the right data now,
    /// so audits may rely on this client's watch of the service again.
    ///
    /// A first registration is audited early if other processes can derive the same instance ID:
    /// one of them may have started at the same time and overwritten it.
    fn after_registration(&mut self, registered_again: bool, now: Instant) {
        self.audit_needs_server = false;
        if !registered_again && self.identity.shares_id() {
            self.plan.request_audit(now);
        }
    }

    /// Requests an early audit if a successful heartbeat had to reconnect, because the server may
    /// have restarted with older data. That audit must ask the server: this client's watch of the
    /// service may not show the loss yet.
    fn after_heartbeat(&mut self, used_new_connection: bool, now: Instant) {
        let is_audit_requested = self.plan.audit_if_reconnected(used_new_connection, now);
        self.audit_needs_server |= is_audit_requested;
    }

    /// Returns whether a heartbeat must follow a registration at once. A registration carries the
    /// status without its output, metrics and presence; a heartbeat carries all of them.
    fn needs_first_heartbeat(&self) -> bool {
        let output = self.state.status().output;
        !output.is_empty() || self.state.has_reported_figures() || self.presence_id().is_some()
    }

    /// Logs the result of an act. Only the first failure in a row is a warning.
    fn log(&mut self, act: Act, result: &Result<InstanceState, Error>, registers_again: bool) {
        let renamed = std::mem::take(&mut self.renamed);
        let instance = self.state.instance();

        match result {
            Ok(InstanceState::Correct) if registers_again => info!(instance, "registered again"),
            Ok(InstanceState::Correct) => debug!(instance, ?act, "registration is correct"),

            // `rename` has logged the reason.
            Ok(InstanceState::Missing) if renamed => {}
            Ok(InstanceState::Missing) => warn!(
                instance,
                "registry lost or changed the instance; registering again"
            ),

            Err(error) if self.state.published.borrow().error.is_none() => warn!(
                instance,
                ?act,
                error = chain(error),
                "could not update the registration; retrying"
            ),
            Err(error) => debug!(
                instance,
                ?act,
                error = chain(error),
                "could not update the registration; retrying"
            ),
        }
    }

    /// Updates the state that the guard shows. `status` is the one that the act has sent.
    fn publish_result(&self, act: Act, result: Result<InstanceState, Error>, status: CheckStatus) {
        let phase = if self.plan.is_registered() {
            Phase::Registered
        } else if result.as_ref().is_err_and(Error::is_refusal) {
            Phase::Refused
        } else {
            Phase::Registering
        };

        self.state.publish(|state| {
            state.phase = phase;
            match result {
                Ok(InstanceState::Correct) => {
                    state.registrations += u64::from(act == Act::Register);
                    state.beats += u64::from(act == Act::Beat);
                    // A comparison sends no status.
                    if act != Act::Audit {
                        state.status = Some(status);
                    }
                    state.error = None;
                }
                Ok(InstanceState::Missing) => {}
                Err(error) => state.error = Some(Arc::new(error)),
            }
        });
    }

    /// Makes a heartbeat due, or enables maintenance mode for a drain without heartbeats.
    async fn status_changed(&mut self) {
        self.plan.request_heartbeat();
        if self.service.ttl.is_some() || !self.state.is_draining() {
            return;
        }

        // Without heartbeats, only maintenance mode stops callers from using the instance.
        let id = escape(self.service.instance_id());
        let path = format!("/v1/agent/service/maintenance/{id}?enable=true&reason={DRAINING}");
        match self.put(&self.api.agent_target(&path), Bytes::new()).await {
            Ok(_) => {
                self.state
                    .publish(|state| state.status = Some(CheckStatus::Critical));
                self.state.drain_confirmed.cancel();
            }
            Err(error) => warn!(
                instance = self.state.instance(),
                error = chain(&error),
                "could not enable maintenance mode before draining; callers may still use the \
                 instance"
            ),
        }
    }

    async fn register(&mut self, status: CheckStatus) -> Result<InstanceState, Error> {
        // The address comes first, because it tells this process from others and is part of a new
        // ID.
        self.identity
            .settle_address(&self.api, &mut self.service.request)
            .await?;

        if self.state.published.borrow().registrations > 0 {
            self.identity
                .remember_slot(&self.api, self.service.name())
                .await;
        } else if !self.identity.shares_id() {
            self.follow_predecessor().await?;
        }

        // Registering under the ID of another process would replace that process.
        while self.is_id_taken().await? {
            let has_new_id = self.rename();
            if !has_new_id {
                break;
            }
        }

        let path = "/v1/agent/service/register?replace-existing-checks=true";
        self.send_definition(path, status).await?;
        Ok(InstanceState::Correct)
    }

    /// Makes sure that a process which has this ID now yields it, whatever its clock said.
    async fn follow_predecessor(&self) -> Result<(), Error> {
        match self.read_row().await {
            Ok(Some(row)) => self.identity.follow(&row),
            Err(error) if !error.is_refusal() => return Err(error),
            // The registration that follows reports a refusal in its own words.
            Ok(None) | Err(_) => {}
        }
        Ok(())
    }

    /// Has the start time sent again if the clock was wrong when it was taken.
    fn correct_start_time(&mut self) {
        let Some(stated_s) = &mut self.service.derived.started_s else {
            return;
        };
        let started_s = start_time_s();
        if std::mem::replace(stated_s, started_s) == started_s {
            return;
        }

        let corrected = self.state.attributes.change("meta", |attributes| {
            if let Some(started) = attributes.meta.get_mut(STARTED_META) {
                *started = started_s.to_string();
            }
        });
        if let Err(error) = corrected {
            debug!(error = chain(&error), "could not correct the start time");
        }
    }

    /// Returns whether another process that is still alive has registered this instance's ID.
    async fn is_id_taken(&self) -> Result<bool, Error> {
        if !self.identity.shares_id() {
            return Ok(false);
        }
        let Some(row) = self.read_row().await? else {
            return Ok(false);
        };
        Ok(self.is_foreign(&row) && !self.identity.is_abandoned(&self.api, &row).await)
    }

    fn is_foreign(&self, row: &AgentService) -> bool {
        self.identity.is_foreign(row, &self.service.request)
    }

    /// Sends changed tags, metadata or weights to the registry, by registering the instance again.
    /// This has its own retry timer outside `self.plan`, because heartbeats must continue if it
    /// fails.
    async fn update_attributes(&mut self) {
        // Schedule the retry in advance. `send_definition` cancels it on success.
        let retry_at = Instant::now() + UPDATE_RETRY.mul_f64(1.0 + fastrand::f64());
        let is_first_attempt = self.update_retry_at.replace(retry_at).is_none();

        let result = match self.read_row().await {
            // Another process has registered this ID, and the update would overwrite it. Request an
            // early audit (a comparison with the server's copy), which chooses a new ID.
            Ok(Some(row)) if self.is_foreign(&row) => {
                self.audit_needs_server = true;
                self.plan.request_audit(Instant::now());
                return;
            }
            // Register without `replace-existing-checks`, so that checks that others have added
            // stay, such as maintenance mode.
            Ok(_) => {
                let status = self.state.status().status;
                self.send_definition("/v1/agent/service/register", status)
                    .await
            }
            Err(error) => Err(error),
        };

        if let Err(error) = result {
            if is_first_attempt {
                warn!(
                    instance = self.state.instance(),
                    error = chain(&error),
                    "could not change tags, metadata or weights; retrying"
                );
            }
            self.state
                .publish(|state| state.error = Some(Arc::new(error)));
            return;
        }

        // The registry has just accepted the whole registration, so count that as a successful
        // audit. A heartbeat then sends what a registration does not carry.
        self.plan
            .record_result(Act::Audit, ActResult::Done, Instant::now(), 0);
        self.plan.request_heartbeat();
        self.state.publish(|state| state.error = None);
    }

    /// Sends the whole registration with the latest attributes. Comparisons use them once they are
    /// accepted.
    async fn send_definition(&mut self, path: &str, status: CheckStatus) -> Result<(), Error> {
        // A Consul agent refuses the limits. The server is asked only if there are any.
        let keeps_limits =
            !self.service.has_limits() || self.api.transport.is_callboard(self.timeout).await;
        if !keeps_limits {
            warn!(
                instance = self.state.instance(),
                "registered without the limits of its checks: the agent is not a Callboard \
                 control node"
            );
        }

        // A copy is changed, so that `self.service` stays what the registry has if this fails.
        let mut service = Box::new(self.service.clone());
        let version = self.state.attributes.write_to(&mut service.request);
        self.identity.write_to(&mut service.request);
        let body = encode("registering", &service.request(status, keeps_limits))?;
        self.put(&self.api.agent_target(path), body).await?;

        self.service = *service;
        self.update_retry_at = None;
        self.state.attributes.confirm(version);
        Ok(())
    }

    /// Continues under another ID, since another process has this one. Returns whether it did.
    fn rename(&mut self) -> bool {
        let taken = self.service.instance_id().to_owned();
        let id = self.identity.further_id(&self.service.request);
        if !self.state.rename(&id) {
            return false;
        }

        warn!(
            taken,
            instance = id,
            "another process on this node has this instance's ID; continuing under another ID"
        );
        self.service.request.id = id;
        self.renamed = true;
        true
    }

    fn presence_id(&self) -> Option<u64> {
        *self.presence.as_ref()?.borrow()
    }

    /// Lets the instance outlive this process, by a heartbeat that names no presence.
    async fn release_presence(&mut self) {
        // Keep the presence open until the heartbeat's response arrives.
        let Some(_open) = self.presence.take().filter(|id| id.borrow().is_some()) else {
            return;
        };

        if let Err(error) = self.send_heartbeat(self.state.status()).await {
            warn!(
                instance = self.state.instance(),
                error = chain(&error),
                "last heartbeat failed; the instance may be critical until its successor registers"
            );
        }
    }

    async fn send_heartbeat(&self, finding: Finding) -> Result<ApiResponse, Error> {
        // With the presence, the registry notices the end of this process before the TTL expires.
        let presence = self.presence_id().map(|id| format!("presence={id}"));
        let has_fault =
            finding.status == CheckStatus::Critical || finding.condition.cause == Cause::OpenPort;
        let condition = has_fault.then(|| finding.condition.to_query());
        let parameters: Vec<String> = presence.into_iter().chain(condition).collect();

        let check = self.service.check_id();
        let mut path = format!("/v1/agent/check/update/{}", escape(&check));
        if !parameters.is_empty() {
            path = format!("{path}?{}", parameters.join("&"));
        }
        let target = self.api.agent_target(&path);

        let mut update = CheckUpdate {
            status: finding.status.as_str().to_owned(),
            output: finding.output,
            figures: self.state.figures(),
        };
        // A Consul agent refuses fields that it does not know.
        if update.figures.is_some() && !self.api.transport.is_callboard(self.timeout).await {
            update.figures = None;
        }

        let body = encode("sending a heartbeat", &update)?;
        self.put(&target, body).await
    }

    /// Reads the instance from the server; none when it does not know the ID.
    async fn read_row(&self) -> Result<Option<AgentService>, Error> {
        let id = escape(self.service.instance_id());
        let target = self.api.agent_target(&format!("/v1/agent/service/{id}"));
        let transport = &self.api.transport;
        let response = transport
            .send(
                &Method::GET,
                &target,
                &Bytes::new(),
                Idempotency::Safe,
                self.timeout,
            )
            .await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }

        let doing = "comparing the registration";
        let response = response.success(doing)?;
        decode::<AgentService>(doing, &response.body).map(Some)
    }

    /// Compares the instance in the registry with what was registered.
    async fn audit(&mut self) -> Result<InstanceState, Error> {
        // A watch that shows the instance saves a request.
        if !self.audit_needs_server && self.observed_matches() == Some(true) {
            return Ok(InstanceState::Correct);
        }

        let Some(row) = self.read_row().await? else {
            return Ok(InstanceState::Missing);
        };
        if self.is_foreign(&row) {
            let has_new_id = self.rename();
            if has_new_id {
                return Ok(InstanceState::Missing);
            }
        }

        if self.matches(&row) {
            Ok(InstanceState::Correct)
        } else {
            Ok(InstanceState::Missing)
        }
    }

    /// Returns whether a row has the data that was registered.
    fn matches(&self, row: &AgentService) -> bool {
        let wanted = &self.service.request;
        let same_address = *row.address == *wanted.address && row.port == wanted.port;

        // With EnableTagOverride, tags may be changed in the catalog.
        let tags = row.tags.iter().map(|tag| &**tag);
        let same_tags = wanted.enable_tag_override || tags.eq(&wanted.tags);

        let meta = row.meta.iter().map(|(key, value)| (&**key, &**value));
        let same_meta = meta.eq(wanted.meta.iter().map(|(key, value)| (&**key, &**value)));

        let weights = wanted.weights.unwrap_or_default();
        let same_weights = i64::from(row.weights.passing) == weights.passing
            && i64::from(row.weights.warning) == weights.warning;

        let same_name = row.service.as_str() == wanted.name;
        same_name && same_address && same_tags && same_meta && same_weights
    }

    /// Removes the instance from the registry when its registration ends. Then publishes the final
    /// phase, for which a graceful shutdown waits: `Gone`, or `Abandoned` if every attempt failed.
    async fn deregister(&self) {
        // If the registry has refused this process from the start, there is nothing to remove: an
        // instance with the same ID belongs to another process.
        let was_never_accepted = {
            let state = self.state.published.borrow();
            state.phase == Phase::Refused && state.registrations == 0
        };
        if was_never_accepted {
            self.state.publish(|state| state.phase = Phase::Gone);
            return;
        }

        let id = escape(self.service.instance_id());
        let path = format!("/v1/agent/service/deregister/{id}");
        let target = self.api.agent_target(&path);
        let mut last_error = None;
        for _ in 0..DEREGISTER_ATTEMPTS {
            if let Err(error) = self.try_deregister(&target).await {
                last_error = Some(Arc::new(error));
                continue;
            }
            debug!(instance = self.state.instance(), "deregistered");
            self.state.publish(|state| {
                state.phase = Phase::Gone;
                state.error = None;
            });
            return;
        }

        warn!(
            instance = self.state.instance(),
            "could not deregister; the instance turns critical when its heartbeats are missing"
        );
        self.state.publish(|state| {
            state.phase = Phase::Abandoned;
            state.error = last_error;
        });
    }

    /// Succeeds if the registry has no instance of this process afterwards.
    async fn try_deregister(&self, target: &str) -> Result<(), Error> {
        // The row is read first, so that a process that has replaced the instance is not removed.
        match self.read_row().await {
            Ok(Some(row)) if self.is_foreign(&row) => Ok(()),
            Err(error) if !error.is_refusal() => Err(error),
            // Deregister even if the ID is unknown, because the server that responded may lag.
            Ok(_) | Err(_) => instance_state(self.put(target, Bytes::new()).await).map(drop),
        }
    }

    async fn put(&self, target: &str, body: Bytes) -> Result<ApiResponse, Error> {
        let transport = &self.api.transport;
        let send = || transport.send(&Method::PUT, target, &body, Idempotency::Safe, self.timeout);
        let mut response = send().await?;

        // If the other servers have a leader, it would let the TTL expire.
        if response.is_from_cut_off_server() && transport.move_to_server_with_leader().await {
            info!(
                instance = self.state.instance(),
                server = response.server,
                "server has no leader; moving to one that has"
            );
            response = send().await?;
        }

        let path = target.split('?').next().unwrap_or(target);
        response.success(&format!("PUT {path}"))
    }
}

/// Interprets the response to a request about the instance: a 404 means that it is missing.
fn instance_state(result: Result<ApiResponse, Error>) -> Result<InstanceState, Error> {
    match result {
        Ok(_) => Ok(InstanceState::Correct),
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => Ok(InstanceState::Missing),
        // Consul 1.7 reports an unknown check with status 500.
        Err(Error::Status { text, .. }) if text.contains("does not have associated TTL") => {
            Ok(InstanceState::Missing)
        }
        Err(error) => Err(error),
    }
}
