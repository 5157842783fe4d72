//! The tasks that carry out the steps of `machine`: one for each host that needs something.

use std::collections::{BTreeSet, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use callboard::Client;
use callboard::internal::net::WebClient;
use callboard::internal::{AcmeExt as _, chain};
use callboard::watch::{Value, WatchedValue};
use callboard_proto::api::acme::{Row, RowWrite, StoredAcme};
use http::StatusCode;
use parking_lot::Mutex;
use tokio::task::{self, JoinSet};
use tokio::time::sleep;

use super::authority::Session;
use super::known::Known;
use super::machine::{self, Machine, Request, Settings, Step};
use super::schedule;
use crate::config::AcmeConfig;
use crate::edge::certificates::now;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The longest pause while the registry fails.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The attempts that begin after one look. Let's Encrypt gives an address 20 nonces a second.
const STARTS_PER_LOOK: usize = 10;
const EXTEND_EVERY: Duration = Duration::from_secs(4);

pub(super) struct Renewer {
    pub(super) config: AcmeConfig,
    pub(super) settings: Arc<Settings>,
    pub(super) ca: WebClient,
    pub(super) client: Client,
    /// The name of the edges.
    pub(super) edge: String,
    pub(super) watched: WatchedValue<Value<StoredAcme>>,
    pub(super) known: Mutex<Known>,
    /// The hosts that need a certificate of the CA; empty until the registry has responded.
    pub(super) wanted: Mutex<BTreeSet<String>>,
    /// Why the last write has failed.
    pub(super) fault: Mutex<Option<String>>,
    /// Held by the attempt that may change the account, so that its requests are made once.
    pub(super) account_turn: tokio::sync::Mutex<()>,
}

/// A write has failed, and [`Renewer::fault`] has the reason.
struct NotStored;

impl Renewer {
    pub(super) async fn run(self: Arc<Self>) {
        let mut attempts = JoinSet::new();
        let mut hosts: HashMap<task::Id, String> = HashMap::new();
        let mut pause = LOOK_EVERY;
        loop {
            // A registry that refuses a result cannot store the time of the next attempt either.
            // The CA must not be asked again every second.
            let has_fault = self.fault.lock().is_some();
            pause = if has_fault {
                (pause * 2).min(PAUSE_MAX)
            } else {
                LOOK_EVERY
            };
            sleep(pause).await;

            // A panic has been logged, and the row of its host leads to the next attempt.
            while let Some(ended) = attempts.try_join_next_with_id() {
                hosts.remove(&ended.map_or_else(|panic| panic.id(), |(id, _result)| id));
            }

            let due = self.most_urgent(&hosts.values().collect());
            if due.is_empty() && hosts.is_empty() && self.forget_unused().await.is_ok() {
                *self.fault.lock() = None;
            }
            for host in due {
                let attempt = attempts.spawn(Arc::clone(&self).attempt(host.clone()));
                hosts.insert(attempt.id(), host);
            }
        }
    }

    fn most_urgent(&self, busy: &BTreeSet<&String>) -> Vec<String> {
        let mut hosts = Vec::from_iter(
            self.wanted
                .lock()
                .iter()
                .filter(|it| !busy.contains(it))
                .cloned(),
        );
        // Among equals, each edge takes others.
        fastrand::shuffle(&mut hosts);

        let known = self.known.lock();
        let now = now();
        let mut due: Vec<_> = hosts
            .into_iter()
            .filter_map(|host| Some((machine::need(&known, &host, &self.settings, now)?, host)))
            .collect();
        due.sort_by_key(|(need, _)| *need);
        due.into_iter()
            .take(STARTS_PER_LOOK)
            .map(|(_, host)| host)
            .collect()
    }

    async fn attempt(self: Arc<Self>, host: String) -> Result<(), NotStored> {
        let mut machine = Machine::new(host.clone(), Arc::clone(&self.settings));
        let mut session = Session::new(&self.config, self.ca.clone(), &host);
        let mut account_turn = Some(self.account_turn.lock().await);
        loop {
            let step = machine.step(&self.known.lock(), now());
            let request = match step {
                Step::Done => return Ok(()),
                Step::Store(row) => {
                    machine.stored(self.store(row).await?);
                    continue;
                }
                Step::Pause(seconds) => {
                    sleep(Duration::from_secs(seconds.unsigned_abs())).await;
                    continue;
                }
                Step::Ask(request) => request,
            };

            if matches!(
                request,
                Request::Place(..) | Request::Order(..) | Request::Advice(..)
            ) {
                drop(account_turn.take());
            }
            let is_advice = matches!(request, Request::Advice(..));
            let result = self
                .with_claim(&machine, Box::pin(session.ask(request)))
                .await?;
            if is_advice && let Err(failure) = &result {
                let reason = &failure.detail;
                tracing::warn!(
                    host,
                    reason,
                    "could not ask the CA when to renew; keeping the time"
                );
            }
            machine.hear(&mut self.known.lock(), result, fastrand::u32(..), now());
        }
    }

    /// Extends the claim while `work` runs.
    async fn with_claim<T>(
        &self,
        machine: &Machine,
        work: impl Future<Output = T>,
    ) -> Result<T, NotStored> {
        let mut work = pin!(work);
        loop {
            if let Ok(result) = tokio::time::timeout(EXTEND_EVERY, &mut work).await {
                return Ok(result);
            }
            let extension = machine.extension(&self.known.lock(), now());
            if let Some(row) = extension {
                self.store(row).await?;
            }
        }
    }

    /// Writes a row of this CA, and returns whether it was still the one that the edge knew.
    async fn store(&self, row: Row) -> Result<bool, NotStored> {
        self.store_at(self.config.directory.clone(), row).await
    }

    async fn store_at(&self, directory: String, row: Row) -> Result<bool, NotStored> {
        let write = RowWrite { directory, row };
        let written = self.client.write_acme_row(&self.edge, &write).await;
        *self.fault.lock() = written.as_ref().err().map(|error| {
            if error.status() == Some(StatusCode::NOT_FOUND) {
                return "the control nodes are older than this edge; upgrade them".to_owned();
            }
            chain(error)
        });

        let written = written.map_err(|_is_the_fault| NotStored)?;
        if write.directory == self.config.directory {
            self.known.lock().take_row(written.row, now());
        }
        Ok(written.is_written)
    }

    /// Removes the row of one host that no edge uses, also of another CA, as after a trial.
    async fn forget_unused(&self) -> Result<(), NotStored> {
        let watched = self.watched.current();
        let now = now();
        for (directory, state) in watched.value.iter().flat_map(|it| &it.state) {
            let mut unused = state
                .hosts
                .iter()
                .filter(|(_, row)| schedule::is_unused(row, now));
            if let Some((host, row)) = unused.find(|(host, _)| {
                *directory != self.config.directory || !self.wanted.lock().contains(*host)
            }) {
                let row = Row::Host(host.clone(), Arc::new(row.emptied()));
                return self.store_at(directory.clone(), row).await.map(drop);
            }
        }
        Ok(())
    }
}
