//! Blocks on one side the keys that are locked on the other.
//!
//! The sessions for this have no TTL: while no bridge runs, a blocked key stays blocked.

use std::collections::BTreeMap;

use serde_json::json;

use super::report::Round;
use super::side::{SIDES, Side, create_session, on_both};
use crate::client::{Api, Target, rows};
use crate::error::Failure;
use crate::migrate::document::{BRIDGE, RegistryContents, RowKind};
use crate::migrate::write::key_operations;
use crate::output::text;

const NAME: &str = "Locks that are held on the other side of the bridge";

/// The bridge's session on each side.
pub(super) struct Locks([String; 2]);

impl Locks {
    /// Finds or creates the sessions.
    pub(super) async fn open(apis: &[Api; 2]) -> Result<Self, Failure> {
        let session = async |side: Side| {
            let known = rows(apis[side].json("Error reading sessions", Target::of("/v1/session/node/", BRIDGE)).await?);
            match known.iter().find(|session| session["Name"] == NAME) {
                Some(session) => Ok(text(session, "ID")),
                None => create_session(&apis[side], NAME, None).await,
            }
        };
        on_both(session).await.map(Self)
    }

    /// Whether an application holds the lock of a key.
    pub(super) fn is_held(&self, side: Side, contents: &[RegistryContents; 2], key: &str) -> bool {
        contents[side].holder(key).is_some_and(|session| session != self.0[side])
    }

    /// The keys to block on a side, each with the session for it.
    pub(super) fn wanted(&self, side: Side, contents: &[RegistryContents; 2]) -> BTreeMap<String, String> {
        let held = contents[side.other()].keys.keys().filter(|key| self.is_held(side.other(), contents, key));
        held.map(|key| (key.clone(), self.0[side].clone())).collect()
    }

    /// Blocks and releases the keys that exist, without changing their values.
    pub(super) async fn update(&self, apis: &[Api; 2], contents: &[RegistryContents; 2], round: &mut Round) {
        for side in SIDES {
            for (key, state) in &contents[side].keys {
                let verb = match (self.is_held(side.other(), contents, key), &state.session) {
                    (true, None) => "lock",
                    (false, Some(session)) if *session == self.0[side] => "unlock",
                    (true, Some(session)) if *session != self.0[side] => {
                        round.conflicts.insert(format!("key {key}: locked on both sides; stop one of the holders"));
                        continue;
                    }
                    _ => continue,
                };
                let value = contents[side].get(RowKind::Key, key).unwrap_or_default();
                let body = json!(key_operations(verb, key, value, state.index, &self.0[side]));
                if let Err(failure) = apis[side].put_json(verb, Target::new("/v1/txn"), &body).await {
                    round.refused.insert(format!("key {key} in {side}: {}", failure.line()));
                }
            }
        }
    }
}
