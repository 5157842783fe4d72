//! A secondary's side: takes over the primary's entries.

use std::time::{Duration, SystemTime};

use callboard_cluster::links::whole_body;
use callboard_proto::Index;
use callboard_proto::api::query::Consistency;
use callboard_proto::text::Text;
use callboard_registry::{Fact, FactKey, Federate, Hidden, PrimaryRow, Replicate, Topic};
use futures_util::future::BoxFuture;
use http::Request;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::difference::{Difference, Rows, hashes};
use super::facts::fact_hashes;
use super::handle::{Replication, ReplicationStatus};
use super::message::{
    FactsRequest, FactsResponse, PATH, Purpose, SyncRequest, SyncResponse, WAIT, encode_request,
};

/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The pause of a leader after a response without a change.
const IDLE_PAUSE: Duration = Duration::from_millis(100);
/// How often a server that does not lead finds out whether it could replicate.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// How many entries an error names. A line of the log names ten times as many.
const NAMES_PER_ERROR: usize = 10;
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

/// One request to the primary, with its response.
struct Comparison {
    /// The global entries of this datacenter.
    own_rows: Rows,
    /// The row of the primary that this datacenter had.
    known: Option<PrimaryRow>,
    /// The ID of the primary's last restore that this datacenter has followed.
    followed: Text,
    /// The row that the primary has.
    primary: PrimaryRow,
    difference: Difference,
    /// None if either side does not record facts.
    facts: Option<FactsResponse>,
}

impl Comparison {
    /// The known row of the primary; none if this datacenter is about to join its federation.
    fn membership(&self) -> Option<&PrimaryRow> {
        let federation = &self.primary.federation;
        self.known
            .as_ref()
            .filter(|known| known.federation == *federation)
    }

    /// Turns the comparison with the primary into the writes that bring this datacenter up to date.
    ///
    /// Fails if the primary has gone back to an earlier state, following it would erase entries
    /// here, and `own_entries` says to keep them.
    fn into_plan(mut self, own_entries: OwnEntries) -> Result<Plan, String> {
        // The primary has gone back if it names a new restore, or if its index has fallen without
        // a promotion.
        let restored = self
            .facts
            .take()
            .map(|facts| facts.restored)
            .filter(|id| !id.is_empty() && *id != self.followed);
        let is_older = self.membership().is_some_and(|known| {
            !self.primary.outranks(known) && self.primary.replicated < known.replicated
        });
        let has_gone_back = restored.is_some() || is_older;

        // Entries count as erased only if the primary is new or has gone back. In all other cases,
        // they were changed or deleted there on purpose.
        let is_new_primary = self
            .membership()
            .is_none_or(|known| known.replicated == Index::ZERO);
        let erased = if has_gone_back || is_new_primary {
            self.difference.erased(&self.own_rows)
        } else {
            Vec::new()
        };
        if has_gone_back && own_entries == OwnEntries::Keep {
            let name = &self.primary.datacenter;
            let keep = "keep them with `callboard operator datacenter promote -force`";
            refuse_erasing(&erased, name, keep)
                .map_err(|text| format!("{name} has gone back to an earlier state; {text}"))?;
        }

        // A write that changes nothing would still add an entry to the log.
        let mut writes = self
            .difference
            .writes(&self.own_rows, self.known, &self.primary);
        writes.retain(|write| {
            write.seen.as_ref() != Some(&write.primary)
                || !write.changed.is_empty()
                || !write.removed.is_empty()
        });
        Ok(Plan {
            writes,
            erased,
            restored,
        })
    }
}

impl Replication {
    /// Replicates while this server leads a secondary, until stopped.
    pub fn run(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut links = self.links.subscribe();
            let mut rows = self.cluster.hub().subscribe(&[Topic::Primary]);
            let rounds = async {
                loop {
                    let mut term = self.cluster.term();
                    let pause = self.round(term.is_some()).await;
                    tokio::select! {
                        () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                        _ = links.changed() => {}
                        () = rows.changed(), if pause.is_none() || self.status().failure.is_some() => {}
                        true = self.cluster.term_change(&mut term) => {}
                    }
                }
            };
            stop.run_until_cancelled(Box::pin(rounds)).await;
        })
    }

    /// Replicates the primary datacenter once if this server `leads`, or else only tests whether it
    /// could. Returns the time until the next round; none if this datacenter is the primary.
    async fn round(&self, leads: bool) -> Option<Duration> {
        // A promotion elsewhere becomes known through the links. The leader stores it first.
        let stored = self.cluster.registry().primary().cloned();
        if let Some(heard) = self
            .links
            .primary_row()
            .filter(|heard| leads && stored.as_ref().is_some_and(|row| heard.outranks(row)))
        {
            info!(primary = %heard.datacenter, "the primary datacenter has changed");
            let written = self.set_primary(stored, heard).await;
            return Some(written.map_or(RETRY_PAUSE, |()| Duration::ZERO));
        }

        // The primary replicates nothing, so it has no result to show or to announce.
        if !self.is_secondary() {
            *self.status.lock() = ReplicationStatus::default();
            self.links.announce_replication(None);
            return None;
        }

        let status = self.status();
        let result = self.replicate_once(leads, &status).await;
        // The other datacenters are told whether replication works here.
        self.links
            .announce_replication(Some(result.clone().map(drop)));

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
                // The same failure is logged once, and keeps the time at which failures began.
                let last_reason = status.failure.as_ref().map(|(_, reason)| reason);
                if last_reason != Some(&reason) {
                    warn!(
                        primary = %self.links.primary(),
                        reason,
                        "global entries are not replicated; retrying"
                    );
                }
                self.status.lock().failure =
                    Some((status.failure.map_or(now, |(since, _)| since), reason));
                Some(RETRY_PAUSE)
            }
        }
    }

    /// Asks the primary, and writes the difference if this server `leads`. Returns the pause before
    /// the next request.
    async fn replicate_once(
        &self,
        leads: bool,
        status: &ReplicationStatus,
    ) -> Result<Duration, String> {
        // After a start or a failure the response must come at once, to update the status.
        let is_current = leads && status.failure.is_none() && status.last_success.is_some();
        let purpose = if is_current {
            Purpose::Wait
        } else {
            Purpose::Compare
        };
        let plan = self.plan(purpose, OwnEntries::Keep).await?;
        if !leads {
            return Ok(PROBE_INTERVAL);
        }

        let has_written = self.apply(plan).await?;
        Ok(if has_written || !is_current {
            Duration::ZERO
        } else {
            IDLE_PAUSE
        })
    }

    /// Plans the writes that make the replicated entries here equal to the primary's, without
    /// applying them.
    ///
    /// It first exchanges *facts*, which record the members of the federation and what was revoked.
    /// The primary's facts are stored at once, and the request is repeated until the primary has
    /// all facts of this datacenter.
    pub(super) async fn plan(
        &self,
        mut purpose: Purpose,
        own_entries: OwnEntries,
    ) -> Result<Plan, String> {
        // The facts that the primary's last response lacked.
        let mut offered = Vec::new();

        for _ in 0..ROUNDS {
            let mut comparison = self.compare(purpose, std::mem::take(&mut offered)).await?;

            // Joining a federation must not erase entries that are to be kept. That is checked
            // before the primary's facts are merged, because they could themselves delete entries
            // here.
            let is_member = comparison.membership().is_some();
            if !is_member && own_entries == OwnEntries::Keep {
                let erased = comparison.difference.erased(&comparison.own_rows);
                refuse_erasing(&erased, &comparison.primary.datacenter, "write them there")?;
            }

            if let Some(answer) = &comparison.facts {
                let has_merged = self
                    .merge(answer.facts.clone().into_iter().collect())
                    .await?;
                if has_merged {
                    comparison.own_rows = self.cluster.registry().global_rows();
                }
                offered = answer.lacking(self.cluster.registry().federation());
            }

            // While the primary lacks a revocation, its entries could bring back what was revoked.
            // It takes facts only from a member, and not after it has handed over.
            let must_offer_facts = !offered.is_empty() && is_member && purpose != Purpose::TakeOver;
            if !must_offer_facts {
                return comparison.into_plan(own_entries);
            }
            // The next request must not wait for a change.
            purpose = Purpose::Compare;
        }
        Err("the primary does not take over what was revoked here".to_owned())
    }

    /// Asks the primary which of its replicated entries and facts differ from those here, by
    /// sending it their hashes. *Facts* record the members of the federation and what was revoked;
    /// `offered` are those that the primary lacks.
    async fn compare(
        &self,
        purpose: Purpose,
        offered: Vec<(FactKey, Fact)>,
    ) -> Result<Comparison, String> {
        let registry = self
            .cluster
            .query(Consistency::Leader)
            .await
            .map_err(|error| error.to_string())?
            .registry;
        let own_rows = registry.global_rows();
        let ask = SyncRequest {
            purpose,
            token: Hidden::new(self.acl.replication_token().reveal()),
            known: registry.primary().cloned(),
            hashes: hashes(&own_rows),
        };
        let facts = FactsRequest {
            hashes: fact_hashes(registry.federation()),
            offered,
        };
        let followed = registry.federation().followed.clone();
        // The primary may take long, and this version of the registry need not live that long.
        drop(registry);

        // The primary holds the request for up to `WAIT`, so the limit is well above that.
        let response = timeout(3 * WAIT, self.ask(&ask, facts))
            .await
            .map_err(|_elapsed| "the primary does not respond")?;
        let (answer, facts) = response.map_err(|error| error.to_string())?;
        let (primary, difference) = answer?;
        Ok(Comparison {
            own_rows,
            known: ask.known,
            followed,
            primary,
            difference,
            facts,
        })
    }

    async fn ask(
        &self,
        ask: &SyncRequest,
        facts: FactsRequest,
    ) -> Result<(SyncResponse, Option<FactsResponse>), Box<dyn std::error::Error + Send + Sync>>
    {
        let body = encode_request(ask, facts)?;
        let request = Request::post(PATH).body(whole_body(body))?;
        let response = self.links.fetch(&self.links.primary(), request).await?;
        if !response.status().is_success() {
            return Err(String::from_utf8_lossy(response.body()).into());
        }
        Ok(postcard::from_bytes(response.body())?)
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

        for names in erased.chunks(10 * NAMES_PER_ERROR) {
            warn!(
                erased = names.join(", "),
                "the entries of a new or restored primary datacenter have replaced others"
            );
        }

        // Last, so that a restore counts as followed only once its entries are here.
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
        self.plan(Purpose::Compare, OwnEntries::Keep)
            .await
            .map(drop)
    }

    /// Takes over the primary's entries, also where they erase this datacenter's own.
    ///
    /// # Errors
    /// Says why not.
    pub async fn discard_own_entries(&self) -> Result<(), String> {
        self.apply(self.plan(Purpose::Compare, OwnEntries::Discard).await?)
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
    let first = names[..count.min(NAMES_PER_ERROR)].join(", ");
    Err(format!(
        "following {primary} would erase {count} global entries, such as {first}; {keep}, or \
         discard them with `callboard operator datacenter follow -discard`"
    ))
}
