//! The primary's side: responds with the entries that a secondary lacks.

use std::time::Duration;

use callboard_cluster::AgentResponse;
use callboard_cluster::acl::Secret;
use callboard_cluster::links::{LinkHandler, whole_body};
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::Consistency;
use callboard_proto::config_entry::EntryKind;
use callboard_registry::{Fact, FactKey, PrimaryRow, Registry, Topic};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use tokio::time::Instant;
use tracing::{info, warn};

use super::difference::Difference;
use super::facts::describe;
use super::handle::{Replication, new_federation};
use super::message::{
    FactsRequest, FactsResponse, PATH, Purpose, SyncRequest, SyncResponse, WAIT, decode_request,
};
use crate::connect;

/// The largest request, in bytes.
const ASK_MAX: usize = 2 * 1024 * 1024;
/// How long changes are collected for one response.
const BATCH_DELAY: Duration = Duration::from_millis(10);

impl LinkHandler for Replication {
    fn prefix(&self) -> &'static str {
        PATH
    }

    fn answer_link(&self, datacenter: String, request: Request<Incoming>) -> AgentResponse<'_> {
        Box::pin(async move {
            let body = Limited::new(request.into_body(), ASK_MAX)
                .collect()
                .await
                .ok();
            let answer = match body.and_then(|body| decode_request(&body.to_bytes()).ok()) {
                Some((ask, facts)) => self.answer(&datacenter, ask, facts).await,
                None => Err("the request cannot be read".to_owned()),
            };

            let answer: (SyncResponse, _) = match answer {
                Ok((row, difference, facts)) => (Ok((row, difference)), facts),
                Err(reason) => (Err(reason), None),
            };
            Response::new(whole_body(
                postcard::to_allocvec(&answer).expect("rows are plain data and always encode"),
            ))
        })
    }
}

impl Replication {
    /// Handles one replication request at the primary. Returns the row that names the primary, and
    /// the entries and facts in which the `secondary` datacenter differs. *Facts* record the
    /// members of the federation and what was revoked.
    ///
    /// If the secondary asks to wait and nothing differs, the response is delayed until a change,
    /// for at most [`WAIT`].
    async fn answer(
        &self,
        secondary: &str,
        ask: SyncRequest,
        mut facts: Option<FactsRequest>,
    ) -> Result<(PrimaryRow, Difference, Option<FactsResponse>), String> {
        // Subscribed before the first comparison, so that no change after it is missed.
        let topics: Vec<_> = EntryKind::ALL
            .into_iter()
            .map(Topic::Config)
            .chain(Topic::PERMISSIONS)
            .chain([Topic::CaRoots, Topic::Primary])
            .collect();
        let mut changes = self.cluster.hub().subscribe(&topics);
        let deadline = Instant::now() + WAIT;

        loop {
            // This server first catches up with the leader. With an older state, its response would
            // bring deleted entries back at the secondary.
            let view = self
                .cluster
                .query(Consistency::Leader)
                .await
                .map_err(|error| error.to_string())?;
            self.permit(&view.registry, secondary, &ask)?;
            drop(view);

            // The first request of any secondary founds the federation.
            let mut row = self.found_federation().await?;
            self.record_facts([
                FactKey::Admitted(secondary.into()),
                FactKey::WasPrimary(self.links.own().into()),
            ])
            .await?;

            // The secondary's revocations apply before the comparison, or the response would
            // bring the revoked entries back there. Those of another federation do not count.
            if let Some(facts) = facts.as_mut().filter(|_| is_member(&row, &ask)) {
                self.accept_facts(secondary, std::mem::take(&mut facts.offered))
                    .await?;
            }
            // The handover precedes the comparison too, so that the successor gets the last
            // entries.
            if ask.purpose == Purpose::TakeOver {
                row = self.hand_over(secondary, row).await?;
            }

            let registry = self.cluster.registry();
            row.replicated = registry.global_index();
            let difference = Difference::new(registry.global_rows(), &ask.hashes);
            let asked = facts.as_ref().filter(|_| registry.federation().is_on());
            let facts = asked.map(|asked| FactsResponse::new(registry.federation(), &asked.hashes));
            drop(registry);

            let is_equal = difference.is_empty()
                && facts.as_ref().is_none_or(|facts| facts.buckets.is_empty());
            let waits =
                ask.purpose == Purpose::Wait && is_equal && ask.known.as_ref() == Some(&row);
            if !waits
                || tokio::time::timeout_at(deadline, changes.changed())
                    .await
                    .is_err()
            {
                return Ok((row, difference, facts));
            }
            tokio::time::sleep(BATCH_DELAY).await;
        }
    }

    /// Takes over the facts that a secondary offers, and logs those that revoke something here.
    async fn accept_facts(
        &self,
        secondary: &str,
        offered: Vec<(FactKey, Fact)>,
    ) -> Result<(), String> {
        for (key, fact) in &offered {
            if fact.holds && !self.cluster.registry().is_in_effect(key) {
                warn!(
                    from = secondary,
                    change = describe(key),
                    "applying a revocation that this primary had missed"
                );
            }
        }
        self.merge(offered).await.map(drop)
    }

    /// Makes a secondary the primary, in the next epoch. Returns its row.
    async fn hand_over(&self, secondary: &str, present: PrimaryRow) -> Result<PrimaryRow, String> {
        let successor = PrimaryRow {
            datacenter: secondary.into(),
            epoch: present.epoch + 1,
            replicated: Index::ZERO,
            ..present.clone()
        };
        self.set_primary(Some(present), successor.clone()).await?;
        info!(primary = secondary, "another datacenter is the primary now");
        Ok(successor)
    }

    /// Checks that this datacenter is the primary, and that the secondary may have its entries.
    fn permit(
        &self,
        registry: &Registry,
        secondary: &str,
        ask: &SyncRequest,
    ) -> Result<(), String> {
        if self.is_secondary() {
            return Err(format!(
                "the primary datacenter is {}, not {}",
                self.links.primary(),
                self.links.own()
            ));
        }
        if self.links.is_expelled(secondary) {
            return Err(format!("{secondary} is expelled"));
        }

        // A former primary of this federation needs no token. With access control, its
        // certificate has proved its name.
        let was_primary = registry
            .federation()
            .holds(&FactKey::WasPrimary(secondary.into()));
        if was_primary && registry.primary().is_some_and(|row| is_member(row, ask)) {
            return Ok(());
        }

        if !self
            .acl
            .access_or_none(registry, &Secret::new(ask.token.reveal()))
            .may(Resource::Acl, "", Level::Write)
        {
            return Err(
                "acl.tokens.replication must be a token of the primary with acl = \"write\""
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Returns the row of this primary. The first request of a secondary creates it, and the root
    /// of the mesh.
    async fn found_federation(&self) -> Result<PrimaryRow, String> {
        match self.authority.started().await {
            Ok(_) | Err(connect::Error::Disabled) => {}
            Err(error) => return Err(error.to_string()),
        }
        if let Some(row) = self.cluster.registry().primary() {
            return Ok(row.clone());
        }

        let row = new_federation(self.links.own());
        // Another request may be faster; then its row applies.
        let written = self.set_primary(None, row).await;
        self.cluster
            .registry()
            .primary()
            .cloned()
            .ok_or_else(|| written.err().unwrap_or_default())
    }
}

/// Whether the secondary has already followed a primary of this federation.
fn is_member(row: &PrimaryRow, ask: &SyncRequest) -> bool {
    ask.known
        .as_ref()
        .is_some_and(|known| known.federation == row.federation)
}
