//! Finds what two sets of global entries differ in, and the writes that make them equal. Pure.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::Index;
use callboard_proto::acl::rows::{ANONYMOUS, Sources, is_builtin};
use callboard_registry::{GlobalKey, GlobalRow, PrimaryRow, Replicate};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

/// The maximum number of tokens in one write.
const TOKENS_PER_WRITE: usize = 500;

pub(super) type Rows = BTreeMap<GlobalKey, GlobalRow>;
/// The sum of the hashes of the entries in each of 256 buckets.
pub(super) type Hashes = BTreeMap<u8, u64>;

fn hash(value: &impl Serialize) -> u64 {
    XxHash3_64::oneshot(
        &postcard::to_allocvec(value).expect("rows are plain data and always encode"),
    )
}

pub(super) fn bucket(key: &impl Serialize) -> u8 {
    hash(key).to_le_bytes()[0]
}

pub(super) fn hashes(rows: impl IntoIterator<Item = (impl Serialize, impl Serialize)>) -> Hashes {
    let mut sums = Hashes::new();
    for (key, row) in rows {
        let sum = sums.entry(bucket(&key)).or_default();
        *sum = sum.wrapping_add(hash(&row));
    }
    sums
}

pub(super) fn differing(ours: &Hashes, theirs: &Hashes) -> BTreeSet<u8> {
    (0..=u8::MAX)
        .filter(|bucket| ours.get(bucket) != theirs.get(bucket))
        .collect()
}

/// The buckets that differ, with all that the primary has in them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Difference {
    buckets: BTreeSet<u8>,
    rows: Rows,
}

impl Difference {
    pub(super) fn new(mut rows: Rows, theirs: &Hashes) -> Difference {
        let buckets = differing(&hashes(&rows), theirs);
        rows.retain(|key, _| buckets.contains(&bucket(key)));
        Difference { buckets, rows }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buckets.is_empty()
    }

    /// The own entries that the primary lacks or has in another form.
    fn outdated<'a>(&self, own: &'a Rows) -> impl Iterator<Item = (&'a GlobalKey, &'a GlobalRow)> {
        own.iter().filter(|(key, row)| {
            self.buckets.contains(&bucket(key)) && self.rows.get(key) != Some(row)
        })
    }

    /// Names the entries that would be removed or replaced, except those that every cluster begins
    /// with.
    pub(super) fn erased(&self, own: &Rows) -> Vec<String> {
        self.outdated(own).filter_map(name_of_loss).collect()
    }

    /// Returns the writes that make the replicated entries of this datacenter, `own_rows`, equal to
    /// the primary's.
    ///
    /// Each write also stores the `PrimaryRow`, which names the primary and how far it is
    /// replicated. It applies only over the row of the write before it; the first one expects
    /// `seen`.
    ///
    /// Only tokens are spread over several writes, so that each write leaves a valid registry.
    pub(super) fn writes(
        self,
        own_rows: &Rows,
        mut seen: Option<PrimaryRow>,
        primary: &PrimaryRow,
    ) -> Vec<Replicate> {
        // The built-in entries are never removed.
        let stays = |key: &GlobalKey| match key {
            GlobalKey::Policy(id) if is_builtin(id) => true,
            GlobalKey::Token(id) if &**id == ANONYMOUS => true,
            _ => self.rows.contains_key(key),
        };
        let mut removed: Vec<GlobalKey> = self
            .outdated(own_rows)
            .map(|(key, _)| key.clone())
            .filter(|key| !stays(key))
            .collect();

        let rows = self
            .rows
            .into_iter()
            .filter(|(key, row)| own_rows.get(key) != Some(row))
            .map(|(_, row)| row);
        let (mut tokens, mut changed): (Vec<_>, Vec<_>) =
            rows.partition(|row| matches!(row, GlobalRow::Token(..)));

        // There is a write even without a changed entry, for the row of the primary.
        let mut writes = Vec::new();
        while writes.is_empty() || !tokens.is_empty() {
            changed.extend(tokens.drain(..tokens.len().min(TOKENS_PER_WRITE)));

            // Only the last write has the primary's index: readers wait for it to know that all
            // entries up to it are here.
            let replicated = if tokens.is_empty() {
                primary.replicated
            } else {
                Index::ZERO
            };

            let removed = std::mem::take(&mut removed);
            let changed = std::mem::take(&mut changed);
            let primary = PrimaryRow {
                replicated,
                ..primary.clone()
            };
            writes.push(Replicate {
                seen: seen.replace(primary.clone()),
                primary,
                removed,
                changed,
            });
        }
        writes
    }
}

/// Names an entry for an operator; `None` if erasing it loses nothing.
fn name_of_loss(entry: (&GlobalKey, &GlobalRow)) -> Option<String> {
    match entry {
        (_, GlobalRow::Policy(policy)) => {
            (!is_builtin(&policy.id)).then(|| format!("policy {}", policy.name))
        }
        (_, GlobalRow::Role(role)) => Some(format!("role {}", role.name)),
        (_, GlobalRow::Token(token, _)) => {
            let is_initial = &*token.accessor == ANONYMOUS
                && token.roles.is_empty()
                && token.sources == Sources::default();
            (!is_initial).then(|| format!("token {}", token.accessor))
        }
        (_, GlobalRow::Release(release)) => release
            .in_effect
            .then(|| format!("the release of {}", release.service)),
        (GlobalKey::Config(kind, name), _) => Some(format!("{kind} {name}")),
        _ => Some("the roots of the mesh".to_owned()),
    }
}
