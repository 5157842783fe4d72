//! A secondary's side: takes over the primary's entries.

use std::time::{Duration, SystemTime};

use callboard_cluster::links::whole_body;
use callboard_proto::Index;
use callboard_proto::api::query::Consistency;
use callboard_proto::text::Text;
use callboard_registry::{Federate, Hidden, Replicate, Topic};
use futures_util::future::BoxFuture;
use http::Request;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::difference::hashes;
use super::facts::fact_hashes;
use super::handle::{Replication, ReplicationStatus};
use super::message::{Answer, Ask, FactsAnswer, FactsAsk, PATH, Purpose, WAIT, decode};

/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(1);
/// How often a server that does not lead finds out whether it could replicate.
const PROBE: Duration = Duration::from_secs(10);
/// How many entries a message names.
const NAMED: usize = 10;
/// How many requests may be needed until the primary has all facts.
const ROUNDS: usize = 12;

/// What happens to the own entries of a datacenter that joins a federation, or whose primary has
/// gone backwards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnEntries {
    Keep,
    Discard,
}

/// The writes that bring this datacenter up to date.
pub(super) struct Plan {
    pub(super) writes: Vec<Replicate>,
    /// The entries that another primary, or a restored one, replaces with them.
    erased: Vec<String>,
    /// The id of the primary's restore that they follow.
    restored: Option<Text>,
}

impl Replication {
    /// Replicates while this server leads a secondary, until stopped.
    pub fn run(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut links = self.links.subscribe();
            let mut rows = self.cluster.hub().subscribe(&[Topic::Primary]);
            let rounds = async {
                loop {
                    let leads = self.cluster.is_leader();
                    let pause = self.round(leads).await;
                    tokio::select! {
                        () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                        _ = links.changed() => {}
                        () = rows.changed(), if pause.is_none() || self.status().failure.is_some() => {}
                        Some(_) = self.cluster.leadership_change(leads) => {}
                    }
                }
            };
            stop.run_until_cancelled(Box::pin(rounds)).await;
        })
    }

    /// Returns the time until the next round; none at the primary.
    async fn round(&self, leads: bool) -> Option<Duration> {
        let stored = self.cluster.registry().primary().cloned();
        if let Some(heard) = self
            .links
            .primary_row()
            .filter(|heard| leads && stored.as_ref().is_some_and(|row| heard.outranks(row)))
        {
            info!(primary = %heard.datacenter, "the primary datacenter has changed");
            return Some(
                self.set_primary(stored, heard)
                    .await
                    .map_or(RETRY, |()| Duration::ZERO),
            );
        }
        if !self.is_secondary() {
            *self.status.lock() = ReplicationStatus::default();
            self.links.state_following(None);
            return None;
        }
        let status = self.status();
        let is_current = leads && status.failure.is_none() && status.last_success.is_some();
        let result = match self
            .plan(
                if is_current {
                    Purpose::Wait
                } else {
                    Purpose::Look
                },
                OwnEntries::Keep,
            )
            .await
        {
            Ok(plan) if leads => self.apply(plan).await.map(|has_written| {
                if has_written || !is_current {
                    Duration::ZERO
                } else {
                    RETRY / 10
                }
            }),
            planned => planned.map(|_| PROBE),
        };
        self.links.state_following(Some(result.clone().map(drop)));
        let now = SystemTime::now();
        match result {
            Ok(pause) => {
                *self.status.lock() = ReplicationStatus {
                    last_success: Some(now),
                    failure: None,
                };
                Some(pause)
            }
            // This datacenter was promoted while it waited.
            Err(_) if !self.is_secondary() => Some(Duration::ZERO),
            Err(reason) => {
                if status
                    .failure
                    .as_ref()
                    .is_none_or(|(_, earlier)| *earlier != reason)
                {
                    warn!(
                        primary = %self.links.primary(),
                        reason,
                        "global entries are not replicated; retrying"
                    );
                }
                self.status.lock().failure =
                    Some((status.failure.map_or(now, |(since, _)| since), reason));
                Some(RETRY)
            }
        }
    }

    /// Exchanges facts with the primary, and compares the entries.
    pub(super) async fn plan(&self, mut purpose: Purpose, own: OwnEntries) -> Result<Plan, String> {
        let mut offered = Vec::new();
        for _ in 0..ROUNDS {
            let registry = self
                .cluster
                .query(Consistency::Leader)
                .await
                .map_err(|error| error.to_string())?
                .registry;
            let mut rows = registry.global_rows();
            let token = Hidden::new(self.acl.replication_token().reveal());
            let ask = Ask {
                purpose,
                token,
                known: registry.primary().cloned(),
                hashes: hashes(&rows),
            };
            let facts = FactsAsk {
                hashes: fact_hashes(registry.federation()),
                offered: std::mem::take(&mut offered),
            };
            let followed = registry.federation().followed.clone();
            drop(registry);
            let answer = timeout(3 * WAIT, self.ask(&ask, facts))
                .await
                .map_err(|_elapsed| "the primary does not respond")?;
            let (answer, facts) = answer.map_err(|error| error.to_string())?;
            let (primary, difference) = answer?;
            let name = &primary.datacenter;
            let member = ask
                .known
                .as_ref()
                .filter(|known| known.federation == primary.federation);
            if member.is_none() && own == OwnEntries::Keep {
                refuse_erasing(&difference.erased(&rows), name, "write them there")?;
            }
            if let Some(facts) = &facts {
                if self
                    .merge(facts.facts.clone().into_iter().collect())
                    .await?
                {
                    rows = self.cluster.registry().global_rows();
                }
                offered = facts.lacking(self.cluster.registry().federation());
            }
            if !offered.is_empty() && member.is_some() && purpose != Purpose::Succeed {
                purpose = Purpose::Look;
                continue;
            }
            let restored = facts
                .map(|facts| facts.restored)
                .filter(|id| !id.is_empty() && *id != followed);
            let is_older = member.is_some_and(|known| {
                !primary.outranks(known) && primary.replicated < known.replicated
            });
            let has_gone_back = restored.is_some() || is_older;
            let is_new_primary = member.is_none_or(|known| known.replicated == Index::ZERO);
            let erased = if has_gone_back || is_new_primary {
                difference.erased(&rows)
            } else {
                Vec::new()
            };
            if has_gone_back && own == OwnEntries::Keep {
                let keep = "keep them with `callboard operator datacenter promote -force`";
                refuse_erasing(&erased, name, keep)
                    .map_err(|text| format!("{name} has gone back to an earlier state; {text}"))?;
            }
            let mut writes = difference.writes(&rows, ask.known, &primary);
            writes.retain(|write| {
                write.seen.as_ref() != Some(&write.primary)
                    || !write.changed.is_empty()
                    || !write.removed.is_empty()
            });
            return Ok(Plan {
                writes,
                erased,
                restored,
            });
        }
        Err("the primary does not take over what was revoked here".to_owned())
    }

    async fn ask(
        &self,
        ask: &Ask,
        facts: FactsAsk,
    ) -> Result<(Answer, Option<FactsAnswer>), Box<dyn std::error::Error + Send + Sync>> {
        let facts = self.has_facts().await.then_some(facts);
        let reads_releases = self.cluster.reads_releases(Duration::ZERO).await;
        let body = postcard::to_allocvec(&(ask, facts, reads_releases))?;
        let request = Request::post(PATH).body(whole_body(body))?;
        let response = self.links.fetch(&self.links.primary(), request).await?;
        if !response.status().is_success() {
            return Err(String::from_utf8_lossy(response.body()).into());
        }
        Ok(decode(response.body())?)
    }

    /// Returns whether there was anything to write.
    async fn apply(
        &self,
        Plan {
            writes,
            erased,
            restored,
        }: Plan,
    ) -> Result<bool, String> {
        let has_writes = !writes.is_empty();
        for write in writes {
            self.write(write).await?;
        }
        for names in erased.chunks(10 * NAMED) {
            warn!(
                erased = names.join(", "),
                "the entries of a new or restored primary datacenter have replaced others"
            );
        }
        if let Some(id) = restored {
            self.federate(Federate::Followed(id)).await?;
        }
        Ok(has_writes)
    }

    /// Checks that this datacenter can take over the primary's entries.
    ///
    /// # Errors
    /// Says why not.
    pub async fn check(&self) -> Result<(), String> {
        self.plan(Purpose::Look, OwnEntries::Keep).await.map(drop)
    }

    /// Takes over the primary's entries, also where they erase this datacenter's own.
    ///
    /// # Errors
    /// Says why not.
    pub async fn discard_own_entries(&self) -> Result<(), String> {
        self.apply(self.plan(Purpose::Look, OwnEntries::Discard).await?)
            .await
            .map(drop)
    }
}

/// `keep` tells how the entries can be kept.
fn refuse_erasing(names: &[String], primary: &str, keep: &str) -> Result<(), String> {
    if names.is_empty() {
        return Ok(());
    }
    let count = names.len();
    let first = names[..count.min(NAMED)].join(", ");
    Err(format!(
        "following {primary} would erase {count} global entries, such as {first}; {keep}, or \
         discard them with `callboard operator datacenter follow -discard`"
    ))
}
