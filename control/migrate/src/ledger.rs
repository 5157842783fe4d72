//! Remembers each row as it was when both clusters last agreed, which tells on which side it has
//! changed since.
//!
//! The ledger is stored in Callboard, in pages of a fixed size, so that one change costs one small
//! write.

use std::collections::{BTreeMap, BTreeSet, HashMap};

pub(crate) use callboard_registry::LedgerEntry as Entry;
use callboard_registry::{BridgeCommand, LedgerPage};

use crate::document::RowId;
use crate::error::Error;
use crate::json::digest;
use crate::remote::Remote;
use crate::row;
use crate::stored::FormerLedger;

/// The number of rows on a page.
const PAGE: usize = 256;
/// The mark of a row that does not exist.
pub(crate) const ABSENT: u64 = 0;

/// The digest of a row on each side.
pub(crate) type Marks = [u64; 2];

/// Rows that are read and copied independently of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Access,
    Rules,
    Keys,
    Catalog,
}

/// The entries of one part.
#[derive(Debug)]
pub(crate) struct Ledger {
    prefix: String,
    pages: BTreeMap<String, BTreeMap<u64, Entry>>,
    /// The page of each entry.
    places: HashMap<u64, String>,
    with_room: BTreeSet<String>,
    unsaved: BTreeSet<String>,
    /// Counts until this ledger is first saved.
    former: FormerLedger,
}

fn id(row: &RowId) -> u64 {
    digest(&[row.to_string().as_bytes()])
}

impl Ledger {
    /// Reads the ledger of one part of the data: the digests of its rows when both clusters last
    /// agreed, stored in pages.
    pub(crate) async fn load(remote: &Remote, part: Part) -> Result<Self, Error> {
        let prefix = format!("{part:?}/").to_lowercase();
        let all: BTreeMap<String, LedgerPage> = row::part(remote, "ledger").await?;
        let pages: BTreeMap<_, _> = all
            .into_iter()
            .filter_map(|(name, page)| Some((name.strip_prefix(&prefix)?.to_owned(), page)))
            .collect();

        // These two indexes let a change find its page, or one with room, without a search.
        let places = pages
            .iter()
            .flat_map(|(name, page)| page.keys().map(|id| (*id, name.clone())))
            .collect();
        let with_room = pages
            .iter()
            .filter(|(_, page)| page.len() < PAGE)
            .map(|(name, _)| name.clone())
            .collect();

        let former = if pages.is_empty() {
            FormerLedger::load(remote).await?
        } else {
            FormerLedger::default()
        };
        Ok(Self {
            prefix,
            pages,
            places,
            with_room,
            unsaved: BTreeSet::new(),
            former,
        })
    }

    /// The entry that follows from the former ledger.
    pub(crate) fn inherited(&self, row: &RowId, now: Marks) -> Option<Entry> {
        match (self.former.sides_with(row)?, now) {
            ([false, true], _) => Some(Entry::Own),
            ([true, true], [ABSENT, mark] | [mark, ABSENT]) => Some(Entry::Synced([mark; 2])),
            _ => None,
        }
    }

    pub(crate) fn get(&self, row: &RowId) -> Option<Entry> {
        let id = id(row);
        self.pages.get(self.places.get(&id)?)?.get(&id).copied()
    }

    /// A row that neither side has is forgotten.
    pub(crate) fn set(&mut self, row: &RowId, entry: Option<Entry>) {
        let id = id(row);
        let Some(entry) = entry.filter(|entry| *entry != Entry::Synced([ABSENT; 2])) else {
            return self.remove(id);
        };

        let free = || {
            self.with_room
                .first()
                .cloned()
                .unwrap_or_else(|| format!("{:08x}", fastrand::u32(..)))
        };
        let name = self.places.entry(id).or_insert_with(free);
        let page = self.pages.entry(name.clone()).or_default();
        if page.insert(id, entry) != Some(entry) {
            self.unsaved.insert(name.clone());
            if page.len() < PAGE {
                self.with_room.insert(name.clone());
            } else {
                self.with_room.remove(name);
            }
        }
    }

    fn remove(&mut self, id: u64) {
        let Some(name) = self.places.remove(&id) else {
            return;
        };
        self.pages.entry(name.clone()).or_default().remove(&id);
        self.with_room.insert(name.clone());
        self.unsaved.insert(name);
    }

    /// Forgets all other rows.
    pub(crate) fn keep_only(&mut self, rows: impl Iterator<Item = RowId>) {
        let present: BTreeSet<u64> = rows.map(|row| id(&row)).collect();
        for gone in Vec::from_iter(
            self.places
                .keys()
                .copied()
                .filter(|id| !present.contains(id)),
        ) {
            self.remove(gone);
        }
    }

    pub(crate) async fn save(&mut self, remote: &Remote) -> Result<(), Error> {
        self.former = FormerLedger::default();
        while let Some(name) = self.unsaved.first() {
            let page = &self.pages[name];
            let name = format!("{}{name}", self.prefix);
            row::change(remote, BridgeCommand::PutPage(name, page.clone())).await?;
            self.unsaved.pop_first();
        }
        Ok(())
    }
}
