//! Starts a registration: its checks, its reconciler and, on the heartbeat thread, the runtime
//! watchdog.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::CheckStatus;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::identity::Identity;
use super::in_process_check::InProcessCheck;
use super::observed_state::{FindWatch, ObservedState};
use super::patience::Patience;
use super::reconcile::Reconciler;
use super::reconcile_plan::{PlanSettings, ReconcilePlan};
use super::registered::Registered;
use super::runtime_watchdog::{RuntimeWatchdog, watch_runtime};
use super::service::Service;
use super::state::SharedState;
use crate::error::Error;
use crate::net::Tasks;
use crate::registry::{Api, PresenceId};
use crate::retry::Backoff;

/// The resources that the client passes to every registration.
pub(crate) struct RegistrationContext<'a> {
    pub(crate) api: Arc<Api>,
    /// For requests from the application's runtime.
    pub(crate) reader: Arc<Api>,
    pub(crate) backoff: Backoff,
    pub(crate) audit_every: Duration,
    /// Runs the application's checks on its own runtime.
    pub(crate) tasks: Tasks,
    pub(crate) shutdown: &'a CancellationToken,
    /// Sends the heartbeats; the application's own runtime does if there is none. Then `api` must
    /// be used only there, since a connection lives on the runtime that opened it.
    pub(crate) thread: Option<&'a Tasks>,
    /// None where connections do not end with the process.
    pub(crate) presence: Option<PresenceId>,
    /// Finds the client's watch of the registered service.
    pub(crate) find_watch: FindWatch,
    /// The node on which the instance is registered.
    pub(crate) node: Option<String>,
    /// How long the watch may be without a confirmation and still be trusted.
    pub(crate) silence_max: Duration,
}

/// Starts to reconcile a registration, and waits until the registry has confirmed it.
pub(crate) async fn register(
    context: RegistrationContext<'_>,
    service: Service,
) -> Result<Registered, Error> {
    if let Some(reason) = service.invalid {
        return Err(Error::Config {
            setting: "environment",
            reason,
        });
    }

    let patience = service.patience;
    let instance = service.instance_id().to_owned();
    let guard = start(context, service);
    let timeout = match patience {
        Patience::Default => Patience::DEFAULT_WAIT,
        Patience::Limited(time) => time,
        Patience::Background => return Ok(guard),
    };

    match tokio::time::timeout(timeout, guard.confirmed()).await {
        Ok(confirmed) => confirmed.map(|()| guard),
        Err(_elapsed) => {
            let source = guard.state().error;
            // Dropping the guard ends the task, which deregisters in case the confirmation was
            // lost.
            drop(guard);
            Err(Error::NotRegistered {
                instance,
                after: timeout,
                source,
            })
        }
    }
}

/// Starts the background tasks of a registration: the application's health checks, the reconciler,
/// which registers and sends heartbeats, and a watchdog for a stuck application runtime. Returns
/// the guard that ends them.
fn start(context: RegistrationContext<'_>, mut service: Service) -> Registered {
    // These two calls add metadata to `service`, so they must precede `SharedState::new`, which
    // copies it.
    service.add_start_time();
    let identity = Identity::new(&mut service, context.node.is_some());
    let own_row = identity.own_row(&service);

    let (checks, tag_checks): (Vec<_>, Vec<_>) = std::mem::take(&mut service.probes)
        .into_iter()
        .partition(|check| check.tag.is_none());
    let state = Arc::new(SharedState::new(&service, &checks));
    let end = context.shutdown.child_token();
    for (position, check) in checks.into_iter().enumerate() {
        let run = run_check(check, position, state.clone());
        context.tasks.spawn_until(&end, run);
    }
    for check in tag_checks {
        let run = run_tag_check(check, state.clone());
        context.tasks.spawn_until(&end, run);
    }

    let settings = PlanSettings {
        ttl: service.ttl,
        audit_every: context.audit_every,
        backoff: context.backoff,
    };
    let observed = ObservedState::new(context.find_watch, context.node, context.silence_max);
    // A stuck runtime is reported in heartbeats, so a service without a TTL gets no watchdog.
    let stuck_after = service.ttl.map(|ttl| service.stuck_after.unwrap_or(ttl));
    let reconciler = Reconciler::new(
        context.api,
        service,
        identity,
        state.clone(),
        ReconcilePlan::new(settings, Instant::now()),
        observed,
        context.presence,
    );

    // The reconciler is not dropped at `end` like the other tasks: it still has to deregister.
    let heartbeat_tasks = context.thread.unwrap_or(&context.tasks);
    heartbeat_tasks.spawn(reconciler.run(end.clone()));

    // The watchdog needs the heartbeat thread: on the application's runtime it would be stuck too.
    if let (Some(thread), Some(limit)) = (context.thread, stuck_after) {
        let watchdog = RuntimeWatchdog::new(limit);
        let run = watch_runtime(Handle::current(), state.clone(), watchdog);
        thread.spawn_until(&end, run);
    }
    Registered::new(state, own_row, context.reader, end)
}

async fn run_check(check: InProcessCheck, position: usize, state: Arc<SharedState>) {
    check
        .run(|finding| state.set_check(position, finding))
        .await;
}

async fn run_tag_check(mut check: InProcessCheck, state: Arc<SharedState>) {
    let Some(tag) = check.tag.take() else { return };
    check
        .run(|finding| {
            let is_confirmed = finding.status == CheckStatus::Passing;
            if let Err(error) = state.attributes.set_tag(&tag, is_confirmed) {
                tracing::warn!(tag, %error, "could not change the tag of a check");
            }
        })
        .await;
}
