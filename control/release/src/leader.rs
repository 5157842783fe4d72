//! Runs the releases at the leader, which gets the traffic summaries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_cluster::{Cluster, LeaderTerm};
use callboard_common::responses::release::ReleaseReport;
use callboard_diagnosis::traffic::{RefusedReporter, TrafficTable};
use callboard_proto::api::query::Consistency;
use callboard_proto::api::traffic::{ComparedService, TrafficSummary};
use callboard_registry::{Author, Command, Registry, ReleaseCommand};
use tracing::{info, warn};

use crate::course::{Next, next};
use crate::error::Error;
use crate::release::{Release, ReleaseState, following};
use crate::request::{Action, act, completed};
use crate::stored;
use crate::watch::{Watches, now_ms};

/// How long the record of releases outlasts the last decision, if the service has no instances.
const RECORD_KEPT_MS: u64 = 24 * 3600 * 1000;

/// The releases of a cluster.
pub struct Releases {
    cluster: Cluster,
    watches: Watches,
    /// Held from reading a release until it is written.
    deciding: tokio::sync::Mutex<()>,
}

impl Releases {
    /// Starts without evidence.
    #[must_use]
    pub fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            watches: Watches::default(),
            deciding: tokio::sync::Mutex::default(),
        }
    }

    /// The services with a release in effect, in lower case.
    #[must_use]
    pub fn services(&self) -> Vec<String> {
        let registry = self.cluster.registry();
        let in_effect = registry.releases().filter(|release| release.in_effect);
        let mut names: BTreeSet<_> = in_effect.map(|release| release.service.folded()).collect();
        names.extend(stored::in_resolvers(&registry).map(|release| release.service.folded()));
        names.iter().map(ToString::to_string).collect()
    }

    /// Counts the calls of a traffic summary: all that its process has served, and those to the
    /// services that it may read. Returns the services whose times by route it should report.
    pub fn observe(
        &self,
        summary: &TrafficSummary,
        may_read: impl Fn(&str) -> bool,
    ) -> Vec<ComparedService> {
        self.watches.observe(summary, may_read, Instant::now())
    }

    /// Takes the reporters whose summaries are refused at present.
    pub fn set_refused(&self, refused: &[RefusedReporter]) {
        self.watches.set_refused(refused);
    }

    /// Describes the release of a service with this id, or else its last one.
    #[must_use]
    pub fn report(&self, service: &str, id: Option<u64>) -> Option<ReleaseReport> {
        let registry = self.cluster.registry();
        let releases = stored::releases_of(&registry, service);
        let release = releases
            .iter()
            .rfind(|release| id.is_none_or(|id| release.id == id))?;

        Some(self.watches.with(service, |watched| {
            crate::report::report(&registry, release, watched, Instant::now())
        }))
    }

    /// Carries out a request. With an `id`, it is meant for that release only, and with a `state`,
    /// for one in that state; `none` stands for no release. Returns the id of the release, unless
    /// there was none to clear.
    ///
    /// # Errors
    /// When the request is refused, or this node does not lead.
    pub async fn act(
        &self,
        service: &str,
        id: Option<u64>,
        state: Option<&str>,
        action: Action,
    ) -> Result<Option<u64>, Error> {
        // The lock keeps the leader's own decisions from coming between this read and its write.
        let _deciding = self.deciding.lock().await;
        // A new leader may still be applying the writes of its predecessor.
        self.cluster.query(Consistency::Leader).await?;
        let term = self
            .cluster
            .term()
            .ok_or(callboard_cluster::Error::NoLeader)?;
        let registry = self.with_rows(&term, service).await?;
        let present = registry.release(service).map(|last| last.state.to_string());
        let present = present.as_deref().unwrap_or("none");
        if let Some(state) = state.filter(|state| *state != present) {
            return Err(Error::Conflict(format!(
                "the state of the release of {service} is {present}, not {state:?}"
            )));
        }
        let Some(release) = act(&registry, service, id, action)? else {
            return Ok(None);
        };

        let id = release.id;
        if registry.release(service).map(|stored| &**stored) != Some(&release) {
            self.write(&term, &registry, release).await?;
        }
        Ok(Some(id))
    }

    /// Advances the release of a service by at most one decision, and returns that in a few words.
    ///
    /// # Errors
    /// When the decision cannot be written.
    pub async fn advance(
        &self,
        term: &LeaderTerm,
        service: &str,
        traffic: &TrafficTable,
    ) -> Result<Option<String>, Error> {
        let _deciding = self.deciding.lock().await;
        let registry = self.with_rows(term, service).await?;
        let Some(release) = registry.release(service) else {
            return Ok(None);
        };

        self.watches.follow(&registry, release, Instant::now());
        self.watches
            .look_around(service, || traffic.neighborhood(service), Instant::now());
        let Some(decided) = self.decide(service) else {
            return Ok(None);
        };
        let words = if decided.in_effect {
            format!("{} {} %", decided.state, decided.percent)
        } else {
            "cleared".to_owned()
        };
        self.write(term, &registry, decided).await?;
        Ok(Some(words))
    }

    /// Removes the records of the releases of services that are gone.
    ///
    /// # Errors
    /// When this node does not lead.
    pub async fn forget_unused(term: &LeaderTerm) -> Result<(), Error> {
        let registry = term.registry();
        let before_ms = now_ms().saturating_sub(RECORD_KEPT_MS);
        let commands: Vec<Command> = registry
            .releases()
            .filter(|release| !release.in_effect && release.time_ms < before_ms)
            .filter(|release| registry.service_row(&release.service).is_none())
            .map(|release| {
                Command::Release(ReleaseCommand::Forget {
                    service: release.service.clone(),
                    revision: release.revision,
                })
            })
            .collect();
        term.propose_all(&commands).await?;
        Ok(())
    }

    /// Drops the evidence of all services but these.
    pub fn retain(&self, services: &[String]) {
        self.watches.retain(services);
    }

    /// What the release of a service becomes without a request; none if it stays.
    fn decide(&self, service: &str) -> Option<Release> {
        self.watches.with(service, |watched| {
            let it = watched?;
            if !it.release.state.is_guarded() {
                return completed(&it.release, &it.fleet);
            }
            match next(
                &it.release,
                &it.fleet,
                &it.evidence,
                &it.neighbors,
                Instant::now(),
            ) {
                Next::Become(release) => Some(*release),
                Next::Wait(_) => None,
            }
        })
    }

    /// Returns the leader's registry, in which the resolver of the service holds no release.
    async fn with_rows(&self, term: &LeaderTerm, service: &str) -> Result<Arc<Registry>, Error> {
        let registry = self.cluster.query(Consistency::Leader).await?.registry;
        let Some(commands) = stored::commands(&registry, service) else {
            return Ok(registry);
        };

        let author = registry.history_limits().is_enabled().then(|| {
            Arc::new(Author {
                time: Duration::from_secs(callboard_cluster::acl::now().as_secs()),
                description: "the release".into(),
                ..Author::default()
            })
        });
        let commands: Vec<Command> = commands
            .into_iter()
            .map(|command| command.by(author.clone()))
            .collect();
        term.propose_all(&commands).await?;
        info!(service, "moved a release out of the config entries");
        Ok(self.cluster.query(Consistency::Consistent).await?.registry)
    }

    /// Writes the row that follows the one in `registry`.
    async fn write(
        &self,
        term: &LeaderTerm,
        registry: &Registry,
        release: Release,
    ) -> Result<(), Error> {
        let service = release.service.clone();
        let last = registry.release(service.as_str()).map(|last| &**last);
        let release = following(last, release, now_ms());
        let command = Command::Release(ReleaseCommand::Put(release.clone().into()));
        term.propose(command).await?;

        // A restore, or another leader, may have come first.
        let after = self.cluster.query(Consistency::Consistent).await?.registry;
        if after.release(service.as_str()).map(|stored| &**stored) != Some(&release) {
            return Err(Error::Conflict(format!(
                "the release of {service} has changed meanwhile; try again"
            )));
        }
        self.watches.follow(&after, &release, Instant::now());
        log(&release);
        Ok(())
    }
}

fn log(release: &Release) {
    let Release {
        service,
        id,
        state,
        percent,
        reason,
        ..
    } = release;
    // A token that may read the log need not be one of this service.
    let reason = callboard_proto::conceal::routes(reason);
    if !release.in_effect {
        info!(%service, id, %state, "a release no longer steers calls");
    } else if matches!(state, ReleaseState::Aborted | ReleaseState::Held) {
        warn!(%service, id, %state, reason, "a release did not succeed");
    } else {
        info!(%service, id, %state, percent, reason, "a release has changed");
    }
}
