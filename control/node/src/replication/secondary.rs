//! A secondary's side: takes over the primary's entries, or its role.

use std::time::{Duration, SystemTime};

use callboard_cluster::links::whole_body;
use callboard_proto::Index;
use callboard_proto::api::query::Consistency;
use callboard_registry::{Hidden, PrimaryRow, Replicate, Topic};
use futures_util::future::BoxFuture;
use http::Request;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::difference::hashes;
use super::handle::{Replication, ReplicationStatus};
use super::message::{Answer, Ask, PATH, Purpose, WAIT};

/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(1);
/// How often a server that does not lead finds out whether it could replicate.
const PROBE: Duration = Duration::from_secs(10);
/// How many entries a message names.
const NAMED: usize = 10;

/// What happens to the own entries of a datacenter that does not belong to the primary's federation yet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OwnEntries {
    Keep,
    Discard,
}

/// The writes that bring this datacenter up to date.
struct Plan {
    writes: Vec<Replicate>,
    /// The entries that another primary replaces with them.
    erased: Option<String>,
}

impl Replication {
    /// Replicates while this server leads a secondary, until stopped.
    pub fn run(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut links, mut rows) = (self.links.subscribe(), self.cluster.hub().subscribe(&[Topic::Primary]));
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
        if let Some(heard) =
            self.links.primary_row().filter(|heard| leads && stored.as_ref().is_some_and(|row| heard.outranks(row)))
        {
            info!(primary = %heard.datacenter, "the primary datacenter has changed");
            return Some(self.set_primary(stored, heard).await.map_or(RETRY, |()| Duration::ZERO));
        }
        if !self.is_secondary() {
            *self.status.lock() = ReplicationStatus::default();
            return None;
        }
        let status = self.status();
        let is_current = leads && status.failure.is_none() && status.last_success.is_some();
        let result = match self.plan(if is_current { Purpose::Wait } else { Purpose::Look }, OwnEntries::Keep).await {
            Ok(plan) if leads => self
                .apply(plan)
                .await
                .map(|has_written| if has_written || !is_current { Duration::ZERO } else { RETRY / 10 }),
            planned => planned.map(|_| PROBE),
        };
        let now = SystemTime::now();
        match result {
            Ok(pause) => {
                *self.status.lock() = ReplicationStatus { last_success: Some(now), failure: None };
                Some(pause)
            }
            // This datacenter was promoted while it waited.
            Err(_) if !self.is_secondary() => Some(Duration::ZERO),
            Err(reason) => {
                if status.failure.as_ref().is_none_or(|(_, earlier)| *earlier != reason) {
                    warn!(primary = %self.links.primary(), reason, "global entries are not replicated; retrying");
                }
                self.status.lock().failure = Some((status.failure.map_or(now, |(since, _)| since), reason));
                Some(RETRY)
            }
        }
    }

    async fn plan(&self, purpose: Purpose, own: OwnEntries) -> Result<Plan, String> {
        let registry = self.cluster.query(Consistency::Leader).await.map_err(|error| error.to_string())?.registry;
        let (rows, known) = (registry.global_rows(), registry.primary().cloned());
        drop(registry);
        let ask =
            Ask { purpose, token: Hidden::new(self.acl.replication_token().reveal()), known, hashes: hashes(&rows) };
        let answer = timeout(3 * WAIT, self.ask(&ask)).await.map_err(|_| "the primary does not respond")?;
        let (primary, difference) = answer.map_err(|error| error.to_string())??;
        let member = ask.known.as_ref().filter(|known| known.federation == primary.federation);
        let is_new_primary = member.is_none_or(|known| known.replicated == Index::ZERO);
        let erased = Some(difference.erased(&rows)).filter(|names| is_new_primary && !names.is_empty());
        let erased = erased.map(|names| {
            format!("{} global entries, such as {}", names.len(), names[..names.len().min(NAMED)].join(", "))
        });
        if let (None, OwnEntries::Keep, Some(erased)) = (member, own, &erased) {
            return Err(format!(
                "following {} would erase {erased}; write them there, or discard them with `callboard operator datacenter follow -discard`",
                primary.datacenter
            ));
        }
        let mut writes = difference.writes(&rows, ask.known, &primary);
        writes.retain(|write| {
            write.seen.as_ref() != Some(&write.primary) || !write.changed.is_empty() || !write.removed.is_empty()
        });
        Ok(Plan { writes, erased })
    }

    async fn ask(&self, ask: &Ask) -> Result<Answer, Box<dyn std::error::Error + Send + Sync>> {
        let request = Request::post(PATH).body(whole_body(postcard::to_allocvec(ask)?))?;
        let response = self.links.fetch(&self.links.primary(), request).await?;
        Ok(postcard::from_bytes(response.body())?)
    }

    /// Returns whether there was anything to write.
    async fn apply(&self, Plan { writes, erased }: Plan) -> Result<bool, String> {
        let has_writes = !writes.is_empty();
        for write in writes {
            self.write(write).await?;
        }
        if let Some(erased) = erased {
            warn!(erased, "the entries of a new primary datacenter have replaced others");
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
        self.apply(self.plan(Purpose::Look, OwnEntries::Discard).await?).await.map(drop)
    }

    /// Makes this datacenter the primary. The present one hands over its last entries and becomes a secondary. With `force`,
    /// the promotion also happens if that fails.
    ///
    /// # Errors
    /// Says why not.
    pub async fn promote(&self, force: bool) -> Result<(), String> {
        self.cluster.query(Consistency::Leader).await.map_err(|error| error.to_string())?;
        if !self.is_secondary() {
            return Ok(());
        }
        let present = self.links.primary_row().ok_or("this datacenter has never replicated the primary's entries")?;
        let handed_over = async {
            self.check().await?;
            self.plan(Purpose::Succeed, OwnEntries::Keep).await
        };
        let writes = match handed_over.await {
            Ok(plan) => plan.writes,
            Err(_) if force => {
                let primary = PrimaryRow { datacenter: self.links.own().into(), epoch: present.epoch + 1, ..present };
                vec![Replicate { seen: None, primary, removed: Vec::new(), changed: Vec::new() }]
            }
            Err(reason) => {
                return Err(format!(
                    "{} did not hand over: {reason}; force the promotion if it is lost",
                    present.datacenter
                ));
            }
        };
        for write in writes {
            // Meanwhile the leader may have replicated, or have heard of this promotion.
            loop {
                let seen = self.cluster.registry().primary().cloned();
                match self.write(Replicate { seen: seen.clone(), ..write.clone() }).await {
                    Err(_) if self.cluster.registry().primary() != seen.as_ref() => {}
                    written => break written?,
                }
            }
        }
        info!("this datacenter is the primary now");
        Ok(())
    }
}
