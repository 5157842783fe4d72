//! The facts of a federation: which datacenters belong to it, and what was revoked.

use callboard_registry::{Command, Fact, FactKey, Federate, Federation, GlobalKey};
use tracing::{info, warn};

use super::difference::{Hashes, bucket, differing, hashes};
use super::error::{ChangeError, UnfitDatacenter};
use super::handle::Replication;
use super::message::FactsResponse;

/// How many facts one request offers to the primary.
const FACTS_PER_REQUEST: usize = 1000;

pub(super) fn fact_hashes(federation: &Federation) -> Hashes {
    hashes(federation.facts.iter().map(|entry| (entry.0, entry)))
}

pub(super) fn describe(fact: &FactKey) -> String {
    match fact {
        FactKey::Deleted(GlobalKey::Token(id)) => format!("the deletion of token {id}"),
        FactKey::Deleted(GlobalKey::Policy(id)) => format!("the deletion of policy {id}"),
        FactKey::Deleted(GlobalKey::Role(id)) => format!("the deletion of role {id}"),
        FactKey::Denied(destination, source) => format!("the denial {source} => {destination}"),
        other => format!("{other:?}"),
    }
}

impl FactsResponse {
    pub(super) fn new(federation: &Federation, theirs: &Hashes) -> FactsResponse {
        let buckets = differing(&fact_hashes(federation), theirs);
        let facts = federation
            .facts
            .iter()
            .filter(|(key, _)| buckets.contains(&bucket(key)));
        let facts = facts.map(|(key, fact)| (key.clone(), *fact)).collect();
        FactsResponse {
            buckets,
            facts,
            restored: federation.restored.clone(),
        }
    }

    /// The facts that a secondary has in a newer form than the primary, as far as one request holds
    /// them.
    pub(super) fn lacking(&self, own: &Federation) -> Vec<(FactKey, Fact)> {
        let is_newer = |(key, fact): &(&FactKey, &Fact)| {
            self.buckets.contains(&bucket(key)) && self.facts.get(key) < Some(fact)
        };
        own.facts
            .iter()
            .filter(is_newer)
            .take(FACTS_PER_REQUEST)
            .map(|(key, fact)| (key.clone(), *fact))
            .collect()
    }
}

impl Replication {
    pub(super) async fn federate(&self, command: Federate) -> Result<(), String> {
        self.cluster
            .propose(Command::Federate(command))
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    }

    /// Records those of the facts that do not hold yet.
    pub(super) async fn record_facts(&self, facts: [FactKey; 2]) -> Result<(), String> {
        let new = facts
            .into_iter()
            .filter(|fact| !self.cluster.registry().federation().holds(fact));
        let new: Vec<_> = new.map(|fact| (fact, true)).collect();
        if new.is_empty() {
            Ok(())
        } else {
            self.federate(Federate::State(new)).await
        }
    }

    /// Takes over facts. Returns whether any was new.
    pub(super) async fn merge(&self, mut facts: Vec<(FactKey, Fact)>) -> Result<bool, String> {
        facts.retain(|(key, fact)| self.cluster.registry().federation().is_news(key, *fact));
        if facts.is_empty() {
            Ok(false)
        } else {
            self.federate(Federate::Merge(facts)).await.map(|()| true)
        }
    }

    /// Expels another datacenter, or admits it again. The others learn of it through the primary.
    ///
    /// # Errors
    /// If the datacenter is this one or is unknown, if the primary is to be expelled, or if the
    /// change cannot be written.
    pub async fn set_expelled(
        &self,
        datacenter: &str,
        is_expelled: bool,
    ) -> Result<(), ChangeError> {
        if datacenter == self.links.own() {
            return Err(UnfitDatacenter::Own(datacenter.to_owned()).into());
        }
        if is_expelled && *datacenter == *self.links.primary() {
            return Err(UnfitDatacenter::Primary(datacenter.to_owned()).into());
        }

        let admitted = FactKey::Admitted(datacenter.into());
        let is_known = self.links.status(datacenter).is_some()
            || self.links.is_expelled(datacenter)
            || self.cluster.registry().federation().holds(&admitted);
        if !is_known {
            return Err(UnfitDatacenter::Unknown(datacenter.to_owned()).into());
        }

        let mut facts = vec![
            (FactKey::Expelled(datacenter.into()), is_expelled),
            (admitted, !is_expelled),
        ];
        // A former primary may replicate without a token. An expelled one loses that right.
        facts.extend(is_expelled.then(|| (FactKey::WasPrimary(datacenter.into()), false)));
        self.federate(Federate::State(facts))
            .await
            .map_err(ChangeError::Failed)?;
        info!(
            datacenter,
            is_expelled, "the list of datacenters has changed"
        );

        // The check sends the new facts to the primary at once, instead of in the next round.
        if self.is_secondary()
            && let Err(reason) = self.check().await
        {
            warn!(
                reason,
                "the primary may not know of the change yet; it is sent again"
            );
        }
        Ok(())
    }

    /// The admitted and the expelled datacenters, each with whether it is expelled.
    #[must_use]
    pub fn members(&self) -> Vec<(String, bool)> {
        let member = |fact: &FactKey| match fact {
            FactKey::Admitted(name) if !self.links.is_expelled(name) => {
                Some((name.to_string(), false))
            }
            FactKey::Expelled(name) => Some((name.to_string(), true)),
            _ => None,
        };
        self.cluster
            .registry()
            .federation()
            .holding()
            .filter_map(member)
            .collect()
    }
}
