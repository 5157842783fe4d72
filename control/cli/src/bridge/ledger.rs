//! What the bridge remembers: which clusters it joins, which one leads, and each row as it was last in step.

use std::collections::BTreeMap;

use callboard_cluster::acl::digest;
use serde::Serialize;

use super::side::{Side, load, load_all, management_secrets, on_both, store};
use crate::client::Api;
use crate::error::Failure;
use crate::migrate::document::{BRIDGE_KEYS, RegistryContents, Row, comparable};

const PAIRING: &str = "pairing";
const LEADER: &str = "leader";
const ROWS: &str = "rows/";

/// A random id that both sides store. A side without it has lost its data or is another cluster.
pub(super) struct Pairing(String);

impl Pairing {
    /// Reads the id, or writes it at the first start.
    pub(super) async fn open(apis: &[Api; 2]) -> Result<Self, Failure> {
        let [consul, callboard] = Self::read(apis).await?;
        let is_new = consul.is_none() && load::<Side>(&apis[Side::Callboard], LEADER).await?.is_none();
        let pairing = Self(callboard.map_or_else(|| uuid::Uuid::new_v4().to_string(), |(id, _)| id));
        if is_new {
            for side in [Side::Callboard, Side::Consul] {
                store(&apis[side], PAIRING, &(&pairing.0, side)).await?;
            }
        }
        pairing.verify(apis).await?;
        Ok(pairing)
    }

    /// Whether a migration is under way.
    pub(super) async fn exists(apis: &[Api; 2]) -> Result<bool, Failure> {
        Ok(Self::read(apis).await?.iter().any(Option::is_some))
    }

    async fn read(apis: &[Api; 2]) -> Result<[Option<(String, Side)>; 2], Failure> {
        on_both(async |side| load(&apis[side], PAIRING).await).await
    }

    /// Confirms that what was just read is complete, and of the right clusters. Returns the secrets of the bridge's tokens.
    pub(super) async fn verify(&self, apis: &[Api; 2]) -> Result<[Option<String>; 2], Failure> {
        let secrets = management_secrets(apis).await?;
        if Self::read(apis).await? != [Side::Consul, Side::Callboard].map(|side| Some((self.0.clone(), side))) {
            return Err(Failure::usage(format!(
                "these are not the two clusters that the bridge joins: an address is wrong, or a side has lost its data; \
                 to begin anew with Consul leading, delete the keys under {BRIDGE_KEYS} on both sides"
            )));
        }
        Ok(secrets)
    }
}

/// The digest of a row on each side; `None` where it does not exist.
pub(super) type Marks = [Option<String>; 2];

pub(super) fn marks(row: &Row, contents: &[RegistryContents; 2]) -> Marks {
    contents.each_ref().map(|side| side.get(row.noun, &row.name).map(|value| short(&comparable(row.noun, value))))
}

fn short(value: &impl Serialize) -> String {
    digest(value)[..12].to_owned()
}

/// The marks of all rows, in 64 parts that each fit into a key.
#[derive(Default)]
pub(super) struct Entries(BTreeMap<String, BTreeMap<String, Marks>>);

impl Entries {
    fn place(row: &Row) -> (String, String) {
        let id = short(&row.to_string());
        (id.as_bytes()[0].to_string(), id)
    }

    pub(super) fn get(&self, row: &Row) -> Marks {
        let (part, id) = Self::place(row);
        self.0.get(&part).and_then(|part| part.get(&id)).cloned().unwrap_or_default()
    }

    pub(super) fn set(&mut self, row: &Row, marks: Marks) {
        let (part, id) = Self::place(row);
        self.0.entry(part).or_default().insert(id, marks);
    }
}

/// The state that is stored in Callboard.
pub(super) struct Ledger {
    /// `None` before the first round.
    pub(super) leader: Option<Side>,
    pub(super) entries: Entries,
}

impl Ledger {
    pub(super) async fn load(api: &Api) -> Result<Self, Failure> {
        Ok(Self { leader: load(api, LEADER).await?, entries: Entries(load_all(api, ROWS).await?) })
    }

    /// Stores the parts that have changed.
    pub(super) async fn save(&mut self, api: &Api, mut entries: Entries) -> Result<(), Failure> {
        for part in self.entries.0.keys() {
            entries.0.entry(part.clone()).or_default();
        }
        for (part, rows) in entries.0.iter().filter(|(part, rows)| self.entries.0.get(*part) != Some(rows)) {
            store(api, &format!("{ROWS}{part}"), rows).await?;
        }
        self.entries = entries;
        Ok(())
    }

    pub(super) async fn set_leader(&mut self, api: &Api, leader: Side) -> Result<(), Failure> {
        if self.leader != Some(leader) {
            store(api, LEADER, &leader).await?;
            self.leader = Some(leader);
        }
        Ok(())
    }
}
