//! The facts that linked datacenters share.

use std::collections::BTreeMap;

use callboard_proto::text::Text;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::command::{Fact, FactKey};
use crate::decoder::collected;

/// The maximum number of facts. Beyond it, the oldest deletions and denials are forgotten.
const FACTS_MAX: usize = 8192;

/// What a datacenter knows of its federation. It is empty in a datacenter that was never linked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Federation {
    /// Equal in datacenters that have exchanged them.
    #[serde(deserialize_with = "collected::<BTreeMap<FactKey, Fact>, _, _>")]
    pub facts: OrdMap<FactKey, Fact>,
    /// The id of the last restore here since the primary changed.
    pub restored: Text,
    /// The id of the last restore of the primary that this datacenter has followed.
    pub followed: Text,
}

impl Federation {
    /// Whether facts are recorded, which shows that all servers can read them.
    #[must_use]
    pub fn is_on(&self) -> bool {
        !self.facts.is_empty()
    }

    /// Whether a fact was stated, and not taken back.
    #[must_use]
    pub fn holds(&self, key: &FactKey) -> bool {
        self.facts.get(key).is_some_and(|fact| fact.holds)
    }

    /// All facts that hold.
    pub fn holding(&self) -> impl Iterator<Item = &FactKey> {
        self.facts
            .iter()
            .filter(|(_, fact)| fact.holds)
            .map(|(key, _)| key)
    }

    /// Whether a fact would replace the known one.
    #[must_use]
    pub fn is_news(&self, key: &FactKey, fact: Fact) -> bool {
        self.facts.get(key).is_none_or(|known| *known < fact)
    }

    pub(crate) fn state(&mut self, mut stated: Vec<(FactKey, bool)>) {
        stated.retain(|(key, holds)| *holds || self.holds(key));
        if !stated.is_empty() {
            let version = self
                .facts
                .values()
                .map(|fact| fact.version)
                .max()
                .unwrap_or(0)
                .saturating_add(1);
            self.merge(
                stated
                    .into_iter()
                    .map(|(key, holds)| (key, Fact { version, holds })),
            );
        }
    }

    pub(crate) fn merge(&mut self, facts: impl IntoIterator<Item = (FactKey, Fact)>) {
        for (key, fact) in facts {
            if self.is_news(&key, fact) {
                self.facts.insert(key, fact);
            }
        }
        let excess = self.facts.len().saturating_sub(FACTS_MAX);
        if excess > 0 {
            let all = self.facts.clone();
            let revocations = all
                .iter()
                .filter(|(key, _)| matches!(key, FactKey::Deleted(_) | FactKey::Denied(..)));
            let mut by_age: Vec<_> = revocations.map(|(key, fact)| (fact.version, key)).collect();
            by_age.sort_unstable();
            for (_, key) in by_age.into_iter().take(excess) {
                self.facts.remove(key);
            }
        }
    }
}
