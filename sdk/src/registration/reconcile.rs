//! The task that keeps one registration correct: carries out what the [`ReconcilePlan`] says, and
//! reports the results to it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::CheckStatus;
use callboard_proto::api::agent::AgentService;
use callboard_proto::api::check::CheckUpdate;
use callboard_proto::api::query::escape;
use http::{Method, StatusCode};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::identity::Identity;
use super::observed_state::ObservedState;
use super::reconcile_plan::{Act, ActResult, ReconcilePlan};
use super::service::Service;
use super::state::{Phase, SharedState};
use crate::error::{Error, chain};
use crate::registry::PresenceId;
use crate::registry::{Api, ApiResponse, Idempotency, decode, encode};

/// How often deregistering is tried.
const DEREGISTER_ATTEMPTS: u32 = 2;

/// The wait after a failed attempt to send changed attributes, before up to as much again is added
/// at random.
const UPDATE_RETRY: Duration = Duration::from_secs(1);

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
    query_server: bool,
    // Another process has the ID; the instance is registered again under a new one.
    renamed: bool,
    // When changed attributes are sent again after a failure.
    update_at: Option<Instant>,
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
        let heartbeat = service.ttl.map_or(api.request_timeout, |ttl| ttl / 2);
        let timeout = api
            .request_timeout
            .min(heartbeat)
            .max(Duration::from_millis(500));
        Self {
            api,
            service,
            identity,
            state,
            plan,
            observed,
            presence,
            timeout,
            query_server: false,
            renamed: false,
            update_at: None,
        }
    }

    /// Keeps the registration correct until the token is cancelled, then deregisters.
    pub(super) async fn run(mut self, end: CancellationToken) {
        let mut token = self.api.transport.token();
        while !end.is_cancelled() {
            if std::mem::replace(&mut token, self.api.transport.token()) != token {
                // An agent keeps the registry up to date with the token of the last registration.
                self.state.attributes.resend();
            }
            match self.plan.next(Instant::now()) {
                Act::Rest(until) => {
                    let update_due = async {
                        self.state.attributes.unconfirmed().await;
                        if let Some(at) = self.update_at {
                            tokio::time::sleep_until(at).await;
                        }
                    };
                    tokio::select! {
                        () = update_due, if self.plan.is_registered() => self.update().await,
                        () = tokio::time::sleep_until(until) => {}
                        () = self.state.wake.notified() => self.status_changed().await,
                        Some(()) = async { self.presence.as_mut()?.changed().await.ok() } => {
                            self.plan.presence_changed(Instant::now());
                        }
                        () = self.observed.changed() => {
                            if self.observed_matches() == Some(false) {
                                self.plan.doubt(Instant::now());
                            }
                        }
                        () = end.cancelled() => {}
                    }
                }
                // Requests are never cancelled: a registration in flight could arrive after the
                // deregistration.
                act => self.carry_out(act).await,
            }
        }
        if self.state.is_handed_over() {
            self.release_presence().await;
            self.state
                .standing
                .send_modify(|standing| standing.phase = Phase::Gone);
            return;
        }
        self.deregister().await;
    }

    /// Returns whether the registry shows the instance as it was registered; none without a watch.
    fn observed_matches(&self) -> Option<bool> {
        self.observed
            .matches(&self.service.request, self.service.instance_id())
    }

    async fn carry_out(&mut self, act: Act) {
        let again = act == Act::Register && self.state.standing.borrow().registrations > 0;
        self.plan.begin();
        let (status, output) = self.state.status();
        let mut fresh = false;
        let result = match act {
            Act::Register => self.register(status).await,
            Act::Beat => {
                let response = self.send_heartbeat(status, output).await;
                fresh = response.as_ref().is_ok_and(|response| response.fresh);
                exists(response)
            }
            Act::Audit if !self.query_server && self.observed_matches() == Some(true) => Ok(true),
            Act::Audit => self.compare().await,
            Act::Rest(_) => return,
        };
        let outcome = match &result {
            Ok(true) => ActResult::Done,
            Ok(false) => ActResult::Missing,
            Err(_) => ActResult::Failed,
        };
        let now = Instant::now();
        self.plan.told(act, outcome, now, fastrand::u32(..));
        match (act, outcome) {
            (Act::Beat, ActResult::Done) => self.query_server |= self.plan.beaten_over(fresh, now),
            (Act::Register | Act::Audit, ActResult::Done) => {
                self.query_server = false;
                if act == Act::Register && !again && self.identity.shares_id() {
                    // Another process may have registered the ID at the same time.
                    self.plan.doubt(now);
                }
            }
            _ => {}
        }
        self.log(act, &result, again);
        self.update_standing(act, result, status);
        // A registration carries the status without its output, metrics and presence; a heartbeat
        // carries all of them.
        if act == Act::Register
            && outcome == ActResult::Done
            && (!self.state.status().1.is_empty()
                || self.state.has_reported_figures()
                || self.presence_id().is_some())
        {
            self.plan.news();
        }
    }

    fn log(&mut self, act: Act, result: &Result<bool, Error>, again: bool) {
        let renamed = std::mem::take(&mut self.renamed);
        let instance = self.state.instance();
        match result {
            // `rename` has logged the reason.
            Ok(false) if renamed => {}
            Ok(true) if again => info!(instance, "registered again"),
            Ok(true) => debug!(instance, ?act, "registration is correct"),
            Ok(false) => warn!(
                instance,
                "registry lost or changed the instance; registering again"
            ),
            Err(error) if self.state.standing.borrow().error.is_none() => {
                warn!(
                    instance,
                    ?act,
                    error = chain(error),
                    "could not update the registration; retrying"
                );
            }
            Err(error) => debug!(
                instance,
                ?act,
                error = chain(error),
                "could not update the registration; retrying"
            ),
        }
    }

    fn update_standing(&self, act: Act, result: Result<bool, Error>, status: CheckStatus) {
        let done = matches!(result, Ok(true));
        let refused = result.as_ref().err().is_some_and(Error::is_refusal);
        self.state.standing.send_modify(|standing| {
            standing.registrations += u64::from(done && act == Act::Register);
            standing.beats += u64::from(done && act == Act::Beat);
            if done && act != Act::Audit {
                standing.status = Some(status);
            }
            standing.phase = match (self.plan.is_registered(), refused) {
                (true, _) => Phase::Registered,
                (false, true) => Phase::Refused,
                (false, false) => Phase::Registering,
            };
            match result {
                Err(error) => standing.error = Some(Arc::new(error)),
                Ok(true) => standing.error = None,
                Ok(false) => {}
            }
        });
    }

    async fn status_changed(&mut self) {
        self.plan.news();
        if self.service.ttl.is_some() || !self.state.is_draining() {
            return;
        }
        // Without heartbeats, only maintenance mode stops callers from using the instance.
        let id = escape(self.service.instance_id());
        let target = self.api.agent_target(&format!(
            "/v1/agent/service/maintenance/{id}?enable=true&reason=draining"
        ));
        match self.put(&target, Bytes::new()).await {
            Ok(_) => self
                .state
                .standing
                .send_modify(|standing| standing.status = Some(CheckStatus::Critical)),
            Err(error) => warn!(
                instance = self.state.instance(),
                error = chain(&error),
                "could not enable maintenance mode before draining; callers may still use the \
                 instance"
            ),
        }
    }

    async fn register(&mut self, status: CheckStatus) -> Result<bool, Error> {
        self.identity
            .settle_address(&self.api, &mut self.service.request)
            .await?;
        while self.identity.shares_id()
            && let Some(row) = self.read_row().await?
            && self.identity.is_foreign(&row, &self.service.request)
            && !self.identity.is_abandoned(&self.api, &row).await
            && self.rename()
        {}
        self.send_definition(
            "/v1/agent/service/register?replace-existing-checks=true",
            status,
        )
        .await
        .map(|()| true)
    }

    /// Sends changed attributes. This is no act of the plan, because heartbeats must continue if it
    /// fails.
    async fn update(&mut self) {
        let retry = self
            .update_at
            .replace(Instant::now() + UPDATE_RETRY.mul_f64(1.0 + fastrand::f64()));
        let result = match self.read_row().await {
            Ok(Some(row)) if self.identity.is_foreign(&row, &self.service.request) => {
                self.query_server = true;
                return self.plan.doubt(Instant::now());
            }
            // Checks that others have added stay, maintenance mode among them.
            Ok(_) => {
                self.send_definition("/v1/agent/service/register", self.state.status().0)
                    .await
            }
            Err(error) => Err(error),
        };
        match result {
            Ok(()) => {
                self.plan
                    .told(Act::Audit, ActResult::Done, Instant::now(), 0);
                self.plan.news();
                self.state
                    .standing
                    .send_modify(|standing| standing.error = None);
            }
            Err(error) => {
                if retry.is_none() {
                    let instance = self.state.instance();
                    let error = chain(&error);
                    warn!(
                        instance,
                        error, "could not change tags, metadata or weights; retrying"
                    );
                }
                self.state
                    .standing
                    .send_modify(|standing| standing.error = Some(Arc::new(error)));
            }
        }
    }

    /// Sends the whole registration with the latest attributes. Comparisons use them once they are
    /// accepted.
    async fn send_definition(&mut self, path: &str, status: CheckStatus) -> Result<(), Error> {
        let extended =
            !self.service.has_limits() || self.api.transport.is_callboard(self.timeout).await;
        if !extended {
            warn!(
                instance = self.state.instance(),
                "registered without the limits of its checks: the agent is not a Callboard \
                 control node"
            );
        }
        let mut service = Box::new(self.service.clone());
        let version = self.state.attributes.write_to(&mut service.request);
        let body = encode("registering", &service.request(status, extended))?;
        self.put(&self.api.agent_target(path), body).await?;
        self.service = *service;
        self.update_at = None;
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
        let (status, output) = self.state.status();
        if let Err(error) = self.send_heartbeat(status, output).await {
            let instance = self.state.instance();
            let error = chain(&error);
            warn!(
                instance,
                error,
                "last heartbeat failed; the instance may be critical until its successor registers"
            );
        }
    }

    async fn send_heartbeat(
        &self,
        status: CheckStatus,
        output: String,
    ) -> Result<ApiResponse, Error> {
        let check = self.service.check_id();
        let presence = self
            .presence_id()
            .map(|id| format!("?presence={id}"))
            .unwrap_or_default();
        let target = self.api.agent_target(&format!(
            "/v1/agent/check/update/{}{presence}",
            escape(&check)
        ));
        let mut update = CheckUpdate {
            status: status.as_str().to_owned(),
            output,
            figures: self.state.figures(),
        };
        // A Consul agent refuses fields that it does not know.
        if update.figures.is_some() && !self.api.transport.is_callboard(self.timeout).await {
            update.figures = None;
        }
        self.put(&target, encode("sending a heartbeat", &update)?)
            .await
    }

    /// Reads the instance from the server; none when it does not know the ID.
    async fn read_row(&self) -> Result<Option<AgentService>, Error> {
        let target = self.api.agent_target(&format!(
            "/v1/agent/service/{}",
            escape(self.service.instance_id())
        ));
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

    /// Queries the server and compares the instance with what was registered.
    async fn compare(&mut self) -> Result<bool, Error> {
        let Some(row) = self.read_row().await? else {
            return Ok(false);
        };
        if self.identity.is_foreign(&row, &self.service.request) && self.rename() {
            return Ok(false);
        }
        Ok(self.matches(&row))
    }

    fn matches(&self, row: &AgentService) -> bool {
        let wanted = &self.service.request;
        let weights = wanted.weights.unwrap_or_default();
        let tags = wanted.enable_tag_override
            || row
                .tags
                .iter()
                .map(|tag| &**tag)
                .eq(wanted.tags.iter().map(String::as_str));
        row.service.as_str() == wanted.name
            && *row.address == *wanted.address
            && row.port == wanted.port
            && tags
            && row
                .meta
                .iter()
                .map(|(key, value)| (&**key, &**value))
                .eq(wanted
                    .meta
                    .iter()
                    .map(|(key, value)| (key.as_str(), value.as_str())))
            && (
                i64::from(row.weights.passing),
                i64::from(row.weights.warning),
            ) == (weights.passing, weights.warning)
    }

    async fn deregister(&self) {
        let refused = {
            let standing = self.state.standing.borrow();
            standing.phase == Phase::Refused && standing.registrations == 0
        };
        if refused {
            // Never registered. An instance with the same ID belongs to another process.
            self.state
                .standing
                .send_modify(|standing| standing.phase = Phase::Gone);
            return;
        }
        let target = self.api.agent_target(&format!(
            "/v1/agent/service/deregister/{}",
            escape(self.service.instance_id())
        ));
        let mut error = None;
        for _ in 0..DEREGISTER_ATTEMPTS {
            let removed = match self.read_row().await {
                // Another process has replaced the instance.
                Ok(Some(row)) if self.identity.is_foreign(&row, &self.service.request) => Ok(true),
                Err(failed) if !failed.is_refusal() => Err(failed),
                // Deregister even if the ID is unknown, because the server that responded may lag.
                Ok(_) | Err(_) => exists(self.put(&target, Bytes::new()).await),
            };
            match removed {
                Ok(_) => {
                    debug!(instance = self.state.instance(), "deregistered");
                    self.state.standing.send_modify(|standing| {
                        standing.phase = Phase::Gone;
                        standing.error = None;
                    });
                    return;
                }
                Err(failed) => error = Some(Arc::new(failed)),
            }
        }
        warn!(
            instance = self.state.instance(),
            "could not deregister; the instance turns critical when its heartbeats are missing"
        );
        self.state
            .standing
            .send_modify(|standing| (standing.phase, standing.error) = (Phase::Abandoned, error));
    }

    async fn put(&self, target: &str, body: Bytes) -> Result<ApiResponse, Error> {
        let response = self
            .api
            .transport
            .send(&Method::PUT, target, &body, Idempotency::Safe, self.timeout)
            .await?;
        response.success(&format!(
            "PUT {}",
            target.split('?').next().unwrap_or(target)
        ))
    }
}

/// Returns false for a 404: the registry does not know the instance.
fn exists(result: Result<ApiResponse, Error>) -> Result<bool, Error> {
    match result {
        Ok(_) => Ok(true),
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => Ok(false),
        // Consul 1.7 reports an unknown check with status 500.
        Err(Error::Status { text, .. }) if text.contains("does not have associated TTL") => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}
