//! Holds the SDK's registration of one instance, for as long as its container runs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use callboard::internal::check::probe;
use callboard::registration::{InProcessCheck, Phase};
use callboard::server::check::Context;
use callboard::{CheckStatus, Client, Drain, Registered, Service};
use callboard_proto::definition::CheckDefinition;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::container::Condition;
use super::instance::Instance;

/// The key in the metadata that tells the rows of this host from all others on their node.
pub(super) const SOURCE_META: &str = "callboard-docker";

/// The application already has its signal, so there is no time to give to callers.
const STOP: Drain = Drain {
    settle: Duration::ZERO,
    grace: Duration::from_secs(3600),
};

/// What all registrations of a host share.
pub(super) struct Registrar {
    pub(super) client: Client,
    /// The value of [`SOURCE_META`].
    pub(super) source: String,
    pub(super) ttl: Duration,
    pub(super) checks: Context,
    /// Cancelled when this process ends, which leaves the instances to the next one.
    pub(super) leaving: CancellationToken,
    /// By the ID of the instance, once the registry has responded.
    pub(super) standings: Mutex<BTreeMap<String, Standing>>,
}

/// What the registry has last said to a registration.
#[derive(PartialEq)]
pub(super) enum Standing {
    Confirmed,
    /// With its reason.
    Refused(String),
}

impl Registrar {
    /// Keeps an instance registered until the sender of `conditions` is dropped.
    pub(super) async fn hold(
        &self,
        instance: &Instance,
        mut conditions: watch::Receiver<Condition>,
    ) {
        let Instance { id, container, .. } = instance;
        let described = self.leaving.run_until_cancelled(self.describe(instance));
        let Some(service) = described.await else {
            return;
        };

        let (status, output) = status_of(*conditions.borrow());
        let registered = match self
            .client
            .register(service.initial_status(status, output))
            .await
        {
            Ok(registered) => registered,
            Err(error) => {
                error!(container, %error, "could not register a container");
                return self.note(id, Standing::Refused(error.to_string()));
            }
        };

        tokio::select! {
            biased;
            () = report_until_stopped(&registered, &mut conditions) => {}
            () = self.leaving.cancelled() => return registered.hand_over().await,
            never = log_statuses(&registered, instance) => match never {},
            never = self.note_standings(&registered, id) => match never {},
        }

        info!(container, id, "container stops; the instance gets no calls");
        let ended = async {
            self.leaving
                .run_until_cancelled(conditions.wait_for(|_| false))
                .await;
        };
        // The SDK logs a failure, and `leftovers` tries again.
        if registered.drain_with(STOP, ended).await.deregistered {
            info!(container, id, "instance deregistered");
        }
    }

    async fn note_standings(&self, registered: &Registered, id: &str) -> std::convert::Infallible {
        let mut noted = Phase::Registering;
        loop {
            let state = registered.wait_for(|state| state.phase != noted).await;
            noted = state.phase;
            match (state.phase, state.error) {
                (Phase::Registered, _) => self.note(id, Standing::Confirmed),
                (Phase::Refused, Some(error)) => {
                    self.note(id, Standing::Refused(error.to_string()));
                }
                _ => {}
            }
        }
    }

    fn note(&self, id: &str, standing: Standing) {
        self.standings.lock().insert(id.to_owned(), standing);
    }

    async fn describe(&self, instance: &Instance) -> Service {
        let service = Service::new(&instance.service)
            .id(&instance.id)
            .address(&instance.address.host)
            .port(instance.address.port)
            .tags(&instance.tags)
            .metas(instance.meta.clone())
            .meta(SOURCE_META, &self.source)
            .ttl(self.ttl)
            .without_presence()
            .in_background();

        match &instance.check {
            Some(definition) => service.probe(self.check(definition).await),
            None => service,
        }
    }

    /// Runs the check once in advance. With a fixed first status, a restart of this process would take
    /// healthy containers out, or broken ones in.
    async fn check(&self, definition: &CheckDefinition) -> InProcessCheck {
        let first = probe(definition, &self.checks).await;

        let shared = Arc::new((definition.clone(), self.checks.clone()));
        let check = InProcessCheck::graded(
            definition.probe.check_type().name(),
            definition.interval,
            move || {
                let shared = Arc::clone(&shared);
                async move {
                    let (definition, context) = &*shared;
                    let report = probe(definition, context).await;
                    (report.status, report.output)
                }
            },
        );

        // The probe's own timeout must come first, because its output names the address.
        check
            .initially(first.status)
            .timeout(definition.timeout.saturating_mul(2))
    }
}

async fn report_until_stopped(
    registered: &Registered,
    conditions: &mut watch::Receiver<Condition>,
) {
    loop {
        let condition = *conditions.borrow_and_update();
        if condition == Condition::Stopping {
            return;
        }

        let (status, output) = status_of(condition);
        registered.set_status(status, output);
        if conditions.changed().await.is_err() {
            return;
        }
    }
}

/// Logs each status that the registry confirms.
async fn log_statuses(registered: &Registered, instance: &Instance) -> std::convert::Infallible {
    let Instance {
        container,
        service,
        address,
        ..
    } = instance;
    let mut logged = None;
    loop {
        let confirmed = registered
            .wait_for(|state| state.status != logged)
            .await
            .status;
        let status = confirmed.map(CheckStatus::as_str);
        if logged.is_none() {
            info!(container, service, %address, status, "instance registered");
        } else {
            info!(container, service, status, "status changed");
        }
        logged = confirmed;
    }
}

fn status_of(condition: Condition) -> (CheckStatus, &'static str) {
    match condition {
        Condition::Running => (CheckStatus::Passing, ""),
        Condition::Unfit(reason) => (CheckStatus::Critical, reason),
        Condition::Stopping => (CheckStatus::Critical, ""),
    }
}
