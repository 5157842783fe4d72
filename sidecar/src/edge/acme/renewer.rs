//! The task that claims due work among the edges of one name, does it, and stores the result.
//!
//! The account and an order are stored before the CA is asked to go on. So if this process dies,
//! its claim ends, and another edge finishes the same order.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use callboard::watch::{Value, WatchedValue};
use callboard_proto::api::acme::{CaState, Claim, HostState, IssuedCertificate, StoredAcme};
use callboard_proto::rfc3339;
use instant_acme::Account;
use tokio::sync::watch;
use tokio::time::sleep;

use super::authority::{Authority, ask_advice, begin_order, finish_order};
use super::schedule::{self, Task};
use super::served::Served;
use super::shared_state::{SharedState, StateError};
use crate::edge::certificates::{Certificate, now};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The longest pause while the registry fails.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The seconds for which a claim lasts.
const CLAIM_S: i64 = 15;
const EXTEND_EVERY: Duration = Duration::from_secs(4);

pub(super) struct Renewer {
    pub(super) authority: Authority,
    pub(super) shared: SharedState,
    pub(super) watched: WatchedValue<Value<StoredAcme>>,
    pub(super) served: Arc<Served>,
    /// Names this process in a claim.
    pub(super) holder: String,
    /// Why work is due and cannot be done.
    pub(super) fault: watch::Sender<Option<String>>,
}

/// Why a task has ended early.
#[derive(Debug, thiserror::Error)]
enum Stop {
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Ca(#[from] instant_acme::Error),
}

impl Renewer {
    pub(super) async fn run(self) {
        let mut pause = LOOK_EVERY;
        loop {
            sleep(pause).await;

            let fault = match self.work().await {
                Ok(()) | Err(StateError::TakenOver) => None,
                Err(error) => Some(format!("{:#}", anyhow::Error::from(error))),
            };

            // A registry that refuses a result cannot store the time of the next attempt either.
            // The CA must not be asked again every second.
            pause = match fault {
                Some(_) => (pause * 2).min(PAUSE_MAX),
                None => LOOK_EVERY,
            };
            self.fault.send_replace(fault);
        }
    }

    /// Does the most urgent task, if there is one.
    async fn work(&self) -> Result<(), StateError> {
        let hosts = self.served.host_names();
        if !self.seems_due(&hosts) {
            return Ok(());
        }
        let Some((host, task, state)) = self.claim(&hosts).await? else {
            return Ok(());
        };

        match task {
            Task::Order => self.renew(&host, state).await,
            Task::AskAdvice => self.take_advice(&host, state).await,
        }
    }

    /// Looks at the watched state, so that an edge with nothing to do sends no request.
    fn seems_due(&self, hosts: &[String]) -> bool {
        let watched = self.watched.current();
        let stored = watched.value.as_ref();
        match stored.and_then(|it| it.state.get(&self.shared.directory)) {
            Some(state) => schedule::next_task(state, hosts, &self.holder, now()).is_some(),
            None => !hosts.is_empty(),
        }
    }

    /// Claims the most urgent task, and returns it with the state at that moment.
    async fn claim(&self, hosts: &[String]) -> Result<Option<(String, Task, CaState)>, StateError> {
        let claiming = self.shared.update(|state| {
            let Some((host, task)) = schedule::next_task(state, hosts, &self.holder, now()) else {
                return Ok(None);
            };
            state.claim = Some(self.new_claim());
            Ok(Some((host, task, state.clone())))
        });
        claiming.await
    }

    fn new_claim(&self) -> Claim {
        Claim {
            holder: self.holder.clone(),
            until: now() + CLAIM_S,
        }
    }

    /// Changes the state, unless another edge has the claim by now.
    async fn store(&self, change: impl Fn(&mut CaState)) -> Result<(), StateError> {
        let storing = self.shared.update(|state| {
            let holder = state.claim.as_ref().map(|claim| &claim.holder);
            if holder != Some(&self.holder) {
                return Err(StateError::TakenOver);
            }
            change(state);
            Ok(())
        });
        storing.await
    }

    /// Stores the result of a task, and gives up the claim.
    async fn finish(&self, change: impl Fn(&mut CaState)) -> Result<(), StateError> {
        let storing = self.store(|state| {
            change(state);
            state.claim = None;
            schedule::forget_unused(state, now());
        });
        storing.await
    }

    /// Extends the claim while `work` runs. The inner error is one of the CA.
    async fn with_claim<T>(
        &self,
        work: impl Future<Output = Result<T, Stop>>,
    ) -> Result<Result<T, instant_acme::Error>, StateError> {
        let result = tokio::select! {
            result = work => result,
            Err(error) = self.keep_claim() => Err(error.into()),
        };
        match result {
            Ok(value) => Ok(Ok(value)),
            Err(Stop::Ca(error)) => Ok(Err(error)),
            Err(Stop::State(error)) => Err(error),
        }
    }

    async fn keep_claim(&self) -> Result<Infallible, StateError> {
        loop {
            sleep(EXTEND_EVERY).await;
            self.store(|state| state.claim = Some(self.new_claim()))
                .await?;
        }
    }

    async fn open_account(&self, state: &CaState) -> Result<Account, Stop> {
        // A new account is stored first. Otherwise each failure below would create another, of
        // which a CA allows only a few.
        let (account, opened) = self.authority.open_account(state.account.clone()).await?;
        if state.account.is_none() {
            self.store(|state| state.account = Some(opened.clone()))
                .await?;
        }

        let mut updated = opened.clone();
        self.authority.set_email(&account, &mut updated).await?;
        if updated != opened {
            self.store(|state| state.account = Some(updated.clone()))
                .await?;
        }
        Ok(account)
    }

    async fn renew(&self, host: &str, state: CaState) -> Result<(), StateError> {
        let failure = match self.with_claim(self.order(host, &state)).await? {
            Ok(renewed) => {
                let storing = self.finish(|state| {
                    state.hosts.insert(host.to_owned(), renewed.clone());
                });
                return storing.await;
            }
            Err(error) => self.authority.failure_of(error),
        };

        let storing = self.finish(|state| {
            // Orders belong to their account.
            if failure.lost_account {
                state.account = None;
                state.hosts.values_mut().for_each(|it| it.order = None);
            }
            let of_host = state.hosts.entry(host.to_owned()).or_default();
            schedule::after_failure(of_host, &failure, now());
        });
        storing.await
    }

    /// Gets a certificate, and returns the new state of its host.
    async fn order(&self, host: &str, state: &CaState) -> Result<HostState, Stop> {
        let account = self.open_account(state).await?;
        let earlier = state.hosts.get(host).cloned().unwrap_or_default();

        let order = match earlier.order {
            Some(order) => {
                tracing::info!(host, order = order.url, "continuing an order at the CA");
                order
            }
            None => {
                // After a failure the CA may count the certificate as replaced already.
                let is_first_attempt = earlier.failure.is_none();
                let replaces = earlier
                    .certificate
                    .filter(|it| it.is_advised && is_first_attempt);
                let order = begin_order(&account, host, replaces.as_ref()).await?;
                tracing::info!(host, order = order.url, "ordered a certificate");

                let storing = self.store(|state| {
                    let of_host = state.hosts.entry(host.to_owned()).or_default();
                    of_host.order = Some(order.clone());
                    // It shows that the host is still wanted.
                    of_host.retry_at = now();
                });
                storing.await?;
                order
            }
        };

        let issued = IssuedCertificate {
            chain: finish_order(&account, host, &order).await?,
            key: order.key,
            ..IssuedCertificate::default()
        };
        let parsed = Certificate::of_ca(&self.shared.directory, &issued).map_err(|reason| {
            tracing::warn!(host, reason, "the CA has issued an unusable certificate");
            instant_acme::Error::Str("a usable certificate")
        })?;
        Ok(schedule::after_success(
            issued,
            parsed.not_before..parsed.not_after,
            now(),
        ))
    }

    async fn take_advice(&self, host: &str, state: CaState) -> Result<(), StateError> {
        let asking = async {
            let Some(certificate) = state.hosts.get(host).and_then(|it| it.certificate.as_ref())
            else {
                return Ok(None);
            };
            let account = self.open_account(&state).await?;
            Ok(ask_advice(&account, certificate).await?)
        };
        let advice = self.with_claim(asking).await?.unwrap_or_else(|error| {
            tracing::warn!(host, %error, "could not ask the CA when to renew; keeping the time");
            None
        });
        if let Some(advice) = &advice {
            let from = rfc3339::format_seconds(advice.window.start);
            tracing::debug!(host, from, "the CA advises when to renew");
        }

        let storing = self.finish(|state| {
            let certificate = state
                .hosts
                .get_mut(host)
                .and_then(|it| it.certificate.as_mut());
            // A renewal for which an operator has asked meanwhile stays due.
            if let Some(certificate) = certificate.filter(|it| it.renew_at > now()) {
                schedule::after_advice(certificate, advice.as_ref(), fastrand::u32(..), now());
            }
        });
        storing.await
    }
}
