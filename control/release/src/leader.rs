//! Runs the releases at the leader, which gets the traffic summaries.
//!
//! The evidence is only in memory. A new leader collects it again, so the present step starts over.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_cluster::Cluster;
use callboard_proto::api::query::Consistency;
use callboard_proto::api::traffic::ServiceCalls;
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use callboard_proto::ports;
use callboard_registry::{Author, Registry};
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::course::{Action, act, advance};
use crate::error::Error;
use crate::evidence::{Calls, Evidence, Window};
use crate::fleet::Fleet;
use crate::release::{Release, ReleaseState};
use crate::report::ReleaseReport;
use crate::rules::Rules;

/// The releases of a cluster.
pub struct Releases {
    cluster: Cluster,
    /// By the lower-case name of the service.
    watched: Mutex<HashMap<String, Watched>>,
    /// Held from reading the rules until they are written.
    turn: tokio::sync::Mutex<()>,
}

/// A release as the leader saw it last.
struct Watched {
    release: Release,
    fleet: Fleet,
    evidence: Evidence,
}

impl Releases {
    /// Starts without evidence.
    #[must_use]
    pub fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            watched: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// The services whose rules have a release.
    #[must_use]
    pub fn services(&self) -> Vec<String> {
        let has_release = |entry: &&ConfigEntry| match entry {
            ConfigEntry::Resolver(resolver) => Release::read(&resolver.meta).is_some(),
            _ => false,
        };
        let registry = self.cluster.registry();
        let resolvers = registry
            .configs(EntryKind::ServiceResolver)
            .map(|row| &*row.entry);
        resolvers
            .filter(has_release)
            .map(|entry| entry.name().to_owned())
            .collect()
    }

    /// Counts the calls of a traffic summary.
    pub fn observe(&self, calls: &ServiceCalls) {
        let mut watched = self.watched.lock();
        let found = watched.get_mut(ports::split(&calls.service.to_ascii_lowercase()).0);
        let Some(Watched {
            fleet, evidence, ..
        }) = found.filter(|it| it.is_measured())
        else {
            return;
        };
        let mut window = Window::default();
        for row in &calls.endpoints {
            let place = (row.node.clone(), row.id.clone());
            if fleet.new.places.contains(&place) {
                window.new.add(Calls::of(row));
            } else if fleet.old.places.contains(&place) {
                window.old.add(Calls::of(row));
            }
        }
        evidence.add(&window, Instant::now());
    }

    /// Describes the last release of a service.
    #[must_use]
    pub fn report(&self, service: &str) -> Option<ReleaseReport> {
        let now = Instant::now();
        let watched = self.watched.lock();
        let evidence = watched
            .get(&service.to_ascii_lowercase())
            .map(|it| &it.evidence);
        ReleaseReport::new(
            &self.cluster.registry(),
            service,
            evidence.unwrap_or(&Evidence::new(now)),
            now,
        )
    }

    /// Carries out a request.
    ///
    /// # Errors
    /// When the request is refused, or this node does not lead.
    pub async fn act(
        &self,
        service: &str,
        action: Action,
        author: Option<Arc<Author>>,
    ) -> Result<(), Error> {
        let _turn = self.turn.lock().await;
        let registry = self.cluster.query(Consistency::Leader).await?.registry;
        // A script that runs twice finds its release complete.
        if let (Action::Prepare(plan) | Action::Start(plan), Some(last)) =
            (&action, self.report(service))
            && last.current.state == ReleaseState::Promoted
            && last.plan.selector() == plan.selector()
            && last.old.instances == 0
        {
            return Ok(());
        }
        self.write(&registry, &act(&registry, service, action)?, author)
            .await
    }

    /// Advances the release of a service by at most one decision, and returns that in a few words.
    ///
    /// # Errors
    /// When the rules cannot be written.
    pub async fn advance(&self, service: &str) -> Result<Option<String>, Error> {
        let _turn = self.turn.lock().await;
        let registry = self.cluster.query(Consistency::Leader).await?.registry;
        let rules = Rules::read(&registry, service);
        self.follow(&registry, &rules);
        let decide = |it: &Watched| {
            advance(
                &registry,
                &rules,
                &it.release,
                &it.fleet,
                &it.evidence,
                Instant::now(),
            )
        };
        let Some(next) = self
            .watched
            .lock()
            .get(&service.to_ascii_lowercase())
            .and_then(decide)
        else {
            return Ok(None);
        };
        let time = Duration::from_secs(callboard_cluster::acl::now().as_secs());
        let author = Author {
            time,
            description: "the release".into(),
            ..Author::default()
        };
        self.write(
            &registry,
            &next,
            registry
                .history_limits()
                .is_enabled()
                .then(|| author.into()),
        )
        .await?;
        Ok(Some(next.release().map_or_else(
            || "cleared".to_owned(),
            |it| format!("{} {} %", it.state, it.percent),
        )))
    }

    /// Drops the evidence of all services but these.
    pub fn retain(&self, services: &[String]) {
        self.watched.lock().retain(|name, _| {
            services
                .iter()
                .any(|service| service.eq_ignore_ascii_case(name))
        });
    }

    /// Writes the entries in one log entry. If another writer came first, the release stops at its
    /// next turn.
    async fn write(
        &self,
        registry: &Registry,
        rules: &Rules,
        author: Option<Arc<Author>>,
    ) -> Result<(), Error> {
        let service = rules.service();
        let commands: Vec<_> = rules
            .commands(registry)?
            .into_iter()
            .map(|command| command.by(author.clone()))
            .collect();
        if commands.is_empty() {
            return Ok(());
        }
        self.cluster.propose_as_leader(&commands).await?;
        let after = self.cluster.query(Consistency::Consistent).await?.registry;
        if Rules::read(&after, service).release() != rules.release() {
            return Err(Error::Conflict(format!(
                "another writer has changed the rules of {service} meanwhile"
            )));
        }
        self.follow(&after, rules);
        match rules.release() {
            same if same == Rules::read(registry, service).release() => {}
            None => info!(service, "removed a release from the rules"),
            Some(Release {
                state: state @ (ReleaseState::Aborted | ReleaseState::Held | ReleaseState::Stopped),
                reason,
                ..
            }) => {
                warn!(service, %state, reason, "a release did not succeed");
            }
            Some(Release {
                state,
                percent,
                reason,
                ..
            }) => {
                info!(service, %state, percent, reason, "a release has changed");
            }
        }
        Ok(())
    }

    /// Brings the memory up to date with the rules and the instances.
    fn follow(&self, registry: &Registry, rules: &Rules) {
        let Some(release) = rules.release() else {
            return;
        };
        let fleet = Fleet::read(registry, rules, &release);
        let key = rules.service().to_ascii_lowercase();
        let now = Instant::now();
        let mut watched = self.watched.lock();
        let continues = |last: &Watched| {
            last.release.id == release.id
                && last.release.state.is_guarded() == release.state.is_guarded()
        };
        let mut evidence = Evidence::new(now);
        if let Some(last) = watched.remove(&key).filter(continues) {
            evidence = last.evidence;
            if last.release.percent != release.percent {
                evidence.begin_step(now);
            }
        }
        watched.insert(
            key,
            Watched {
                release,
                fleet,
                evidence,
            },
        );
    }
}

impl Watched {
    fn is_measured(&self) -> bool {
        self.release.percent > 0
            && (self.release.state.is_guarded() || self.release.state == ReleaseState::Held)
    }
}
