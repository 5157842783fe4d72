//! The holders of a semaphore: one shared document that is changed by compare-and-swap. Pure.
//!
//! The format is that of Consul's Go client, so both can share a semaphore. Below a prefix each
//! contender locks a key named after its session; the key `.lock` contains the limit and the
//! sessions that hold a slot. A session whose contender key is missing or unlocked has ended. Its
//! slot is free once the lock delay of that key has passed. Used by `semaphore`.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::Index;
use callboard_proto::api::kv::KvShown;
use callboard_proto::json::null_as_empty;
use serde::{Deserialize, Serialize};

/// The flags that mark the keys of a semaphore, as Consul's Go client writes them.
pub const SEMAPHORE_FLAGS: u64 = callboard_proto::kv::SEMAPHORE_FLAGS;
/// The name of the document below the prefix.
const DOCUMENT: &str = ".lock";

/// Returns the key of the document; the prefix ends in a slash.
pub(super) fn document_key(prefix: &str) -> String {
    format!("{prefix}{DOCUMENT}")
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    limit: u32,
    #[serde(deserialize_with = "null_as_empty")]
    holders: BTreeMap<String, bool>,
}

/// The state of a semaphore, as one session sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SlotState {
    /// The session holds a slot.
    Held,
    /// A slot is free: write this document if the old one was last modified at this index (0: if
    /// there is none).
    Free {
        /// The document with the session added and dead sessions removed.
        document: Vec<u8>,
        /// The index of the old document.
        cas: Index,
    },
    /// All slots are taken.
    Full,
    /// All slots are taken, some by these sessions, which have ended.
    Abandoned(Vec<String>),
    /// The session does not hold its contender key, so it has ended.
    SessionEnded,
    /// The key is in use for another purpose, or with another limit.
    Conflict,
}

/// Decides whether `session` holds a slot of a semaphore, can take one, or must wait.
///
/// `rows` are the KV entries below `prefix`, which ends in a slash. They are one locked key for
/// each live contender, and the document: a JSON value with the limit and the holders. If a slot is
/// free, the result has the new document and the index for its compare-and-swap. `stopped` has the
/// ended sessions whose lock delays have passed.
pub(super) fn slot_state(
    rows: &[KvShown],
    prefix: &str,
    session: &str,
    limit: u32,
    stopped: &[String],
) -> SlotState {
    let (mut document, cas) = match read(rows, prefix) {
        Ok(Some((document, cas))) if document.limit == limit => (document, cas),
        Ok(Some(_)) | Err(ForeignKey) => return SlotState::Conflict,
        // The first contender creates the document.
        Ok(None) => {
            let holders = BTreeMap::new();
            (Document { limit, holders }, Index::ZERO)
        }
    };

    // The document may list sessions that have ended. A session is alive only if it still locks its
    // contender key.
    let key = document_key(prefix);
    let alive: BTreeSet<&str> = rows
        .iter()
        .filter(|row| *row.key != *key && !row.session.is_empty())
        .map(|row| &*row.session)
        .collect();
    if !alive.contains(session) {
        return SlotState::SessionEnded;
    }
    if document.holders.contains_key(session) {
        return SlotState::Held;
    }

    // A holder that died could not leave, so a contender that needs its slot frees it.
    let holders = &mut document.holders;
    holders.retain(|holder, _| !stopped.contains(holder));
    if holders.len() >= limit as usize {
        let ended = holders.keys().filter(|it| !alive.contains(it.as_str()));
        let ended: Vec<String> = ended.cloned().collect();
        if ended.is_empty() {
            return SlotState::Full;
        }
        return SlotState::Abandoned(ended);
    }

    holders.insert(session.to_owned(), true);
    match encoded(&document) {
        Some(document) => SlotState::Free { document, cas },
        None => SlotState::Conflict,
    }
}

/// Returns the document without the session, and the index of the document that it replaces; none
/// when the session holds no slot.
pub(super) fn without_session(
    rows: &[KvShown],
    prefix: &str,
    session: &str,
) -> Option<(Vec<u8>, Index)> {
    let (mut document, cas) = read(rows, prefix).ok()??;
    document.holders.remove(session)?;
    encoded(&document).map(|document| (document, cas))
}

/// The key of the document is in use for another purpose. How its value differs does not matter.
struct ForeignKey;

/// Returns the document and the index of its last change; none if there is no document yet.
fn read(rows: &[KvShown], prefix: &str) -> Result<Option<(Document, Index)>, ForeignKey> {
    let key = document_key(prefix);
    let Some(row) = rows.iter().find(|row| *row.key == *key) else {
        return Ok(None);
    };
    if row.flags != SEMAPHORE_FLAGS {
        return Err(ForeignKey);
    }

    let bytes = row.bytes().map_err(|_not_base64| ForeignKey)?;
    let document = serde_json::from_slice(&bytes).map_err(|_not_a_document| ForeignKey)?;
    Ok(Some((document, row.modify_index)))
}

fn encoded(document: &Document) -> Option<Vec<u8>> {
    serde_json::to_vec(document).ok()
}

#[cfg(test)]
mod tests {
    use callboard_proto::kv::KvEntry;
    use proptest::prelude::*;

    use super::*;

    fn row(key: &str, value: &str, session: &str, modified: u64) -> KvShown {
        KvShown::of(&KvEntry {
            key: key.into(),
            value: value.as_bytes().into(),
            flags: SEMAPHORE_FLAGS,
            session: session.into(),
            lock_index: 1,
            created: Index(1),
            modified: Index(modified),
        })
    }

    fn entered(place: SlotState) -> (String, u64) {
        let SlotState::Free { document, cas } = place else {
            panic!("{place:?}")
        };
        (String::from_utf8(document).unwrap(), cas.0)
    }

    #[test]
    fn the_document_has_the_format_of_consuls_clients() {
        let mine = row("s/me", "", "me", 4);
        let first = slot_state(std::slice::from_ref(&mine), "s/", "me", 2, &[]);
        assert_eq!(
            entered(first),
            (r#"{"Limit":2,"Holders":{"me":true}}"#.into(), 0)
        );
        // The session `dead` has no contender key, and keeps its slot until it has stopped.
        let known = row(
            "s/.lock",
            r#"{"Limit":2,"Holders":{"dead":true,"b":true}}"#,
            "",
            9,
        );
        let rows = [known, row("s/b", "", "b", 3), mine.clone()];
        let dead = vec!["dead".to_owned()];
        assert_eq!(
            slot_state(&rows, "s/", "me", 2, &[]),
            SlotState::Abandoned(dead.clone())
        );
        assert_eq!(
            entered(slot_state(&rows, "s/", "me", 2, &dead)),
            (r#"{"Limit":2,"Holders":{"b":true,"me":true}}"#.into(), 9)
        );
        assert_eq!(
            slot_state(&rows, "s/", "me", 3, &[]),
            SlotState::Conflict,
            "another limit"
        );
        assert_eq!(slot_state(&rows, "s/", "b", 2, &[]), SlotState::Held);
        assert_eq!(
            slot_state(&rows, "s/", "dead", 2, &[]),
            SlotState::SessionEnded
        );
        let full = row("s/.lock", r#"{"Limit":1,"Holders":{"b":true}}"#, "", 9);
        assert_eq!(
            slot_state(&[full, row("s/b", "", "b", 3), mine], "s/", "me", 1, &[]),
            SlotState::Full
        );
        let (left, cas) = without_session(&rows, "s/", "b").unwrap();
        assert_eq!(
            (String::from_utf8(left).unwrap(), cas),
            (r#"{"Limit":2,"Holders":{"dead":true}}"#.into(), Index(9))
        );
        assert_eq!(without_session(&rows, "s/", "me"), None);
        let foreign = KvShown {
            flags: 0,
            ..row("s/.lock", "{}", "", 9)
        };
        assert_eq!(
            slot_state(&[foreign], "s/", "me", 1, &[]),
            SlotState::Conflict
        );
        assert_eq!(
            slot_state(&[row("s/.lock", "no json", "", 9)], "s/", "me", 1, &[]),
            SlotState::Conflict
        );
    }

    proptest! {
        /// However contenders come, leave and die, the document never lists more live sessions than
        /// the limit.
        #[test]
        fn live_holders_never_exceed_the_limit(limit in 1u32..4, acts in proptest::collection::vec((0usize..6, 0u8..3), 0..60)) {
            let mut alive = BTreeSet::new();
            let mut document = None::<(Vec<u8>, u64)>;
            let mut index = 0u64;
            for (who, act) in acts {
                let name = format!("c{who}");
                index += 1;
                if act == 2 { alive.remove(&name); } else { alive.insert(name.clone()); }
                let mut rows: Vec<KvShown> = alive.iter().map(|name| row(&format!("s/{name}"), "", name, 1)).collect();
                if let Some((bytes, at)) = &document {
                    rows.push(row("s/.lock", std::str::from_utf8(bytes).unwrap(), "", *at));
                }
                let mut stopped: Vec<String> = (0..6).map(|who| format!("c{who}")).collect();
                stopped.retain(|name| !alive.contains(name));
                match act {
                    0 => if let SlotState::Free { document: new, .. } = slot_state(&rows, "s/", &name, limit, &stopped) {
                        document = Some((new, index));
                    },
                    1 => if let Some((new, _)) = without_session(&rows, "s/", &name) { document = Some((new, index)); },
                    _ => {}
                }
                let holders = document.iter().flat_map(|(bytes, _)| {
                    serde_json::from_slice::<Document>(bytes).unwrap().holders.into_keys()
                });
                prop_assert!(holders.filter(|name| alive.contains(name)).count() <= limit as usize);
            }
        }
    }
}
