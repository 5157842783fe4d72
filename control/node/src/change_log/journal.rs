//! The last changes. Pure.
//!
//! Each group of kinds has its own limit, so that many written keys do not push out a failed check.
//! Of each check the last changes are kept, however often others change.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use callboard_proto::{CheckId, NodeName};

use super::row::{ChangeRow, Moment, RowFilter, RowKind};

/// The maximum number of rows of each group except checks.
pub(super) const ROWS_MAX: usize = 1000;
/// The maximum number of rows of one check.
const CHECK_ROWS_MAX: usize = 20;
/// The maximum number of rows of all checks, and the size of their outputs in bytes.
const CHECKS_MAX: usize = 20_000;
const OUTPUTS_MAX: usize = 8 << 20;
/// The maximum number of removed checks whose rows are kept.
const REMOVED_MAX: usize = 1000;
/// The longest kept output of a check, in bytes.
const OUTPUT_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Journal {
    last: u64,
    catalog: VecDeque<Arc<ChangeRow>>,
    keys: VecDeque<Arc<ChangeRow>>,
    cluster: VecDeque<Arc<ChangeRow>>,
    checks: CheckRows,
}

impl Journal {
    /// Adds a row at a time in microseconds since 1970. Ids increase even if the clock does not.
    pub(super) fn add(&mut self, mut row: ChangeRow, now: u64) {
        self.last = now.max(self.last + 1);
        row.id = self.last;
        row.time = Moment(self.last);
        let rows = match row.kind {
            RowKind::Check => return self.checks.add(row),
            RowKind::Service | RowKind::Instance | RowKind::Node => &mut self.catalog,
            RowKind::Key => &mut self.keys,
            RowKind::Leader | RowKind::Registry => &mut self.cluster,
        };
        if rows.len() == ROWS_MAX {
            rows.pop_front();
        }
        rows.push_back(Arc::new(row));
    }

    /// Records that a check is no longer registered, after its last row.
    pub(super) fn check_removed(&mut self, node: &NodeName, check: &CheckId) {
        self.checks
            .removed
            .push_back(((node.folded(), check.clone()), self.last));
        if self.checks.removed.len() > REMOVED_MAX {
            self.checks.forget_oldest_removed();
        }
    }

    /// The selected rows after an id, oldest first. Unless one check is selected, only the last
    /// rows of all checks.
    pub(super) fn list(&self, filter: &RowFilter, after: u64) -> Vec<Arc<ChangeRow>> {
        let groups = [&self.catalog, &self.keys, &self.cluster];
        let others = groups
            .into_iter()
            .flat_map(|rows| rows.iter().rev().take_while(|row| row.id > after));
        let checks = self
            .checks
            .by_id
            .range(after.saturating_add(1)..)
            .rev()
            .map(|(_, row)| row)
            .filter(|row| filter.selects(row));

        let most = if filter.check.is_empty() {
            ROWS_MAX
        } else {
            CHECKS_MAX
        };
        let others = others.filter(|row| filter.selects(row));
        let mut found: Vec<_> = checks.take(most).chain(others).cloned().collect();
        found.sort_unstable_by_key(|row| row.id);
        found
    }
}

#[derive(Default)]
struct CheckRows {
    by_id: BTreeMap<u64, Arc<ChangeRow>>,
    of_check: HashMap<(NodeName, CheckId), VecDeque<u64>>,
    /// Removed checks, the oldest first, each with the last id at that time.
    removed: VecDeque<((NodeName, CheckId), u64)>,
    /// The size of all outputs.
    bytes: usize,
}

impl CheckRows {
    fn add(&mut self, mut row: ChangeRow) {
        if row.output.len() > OUTPUT_MAX {
            row.output = row.output[..row.output.floor_char_boundary(OUTPUT_MAX)].into();
        }
        self.bytes += row.output.len();

        let ids = self
            .of_check
            .entry((row.node.folded(), row.check.clone()))
            .or_default();
        ids.push_back(row.id);
        let surplus = if ids.len() > CHECK_ROWS_MAX {
            ids.front().copied()
        } else {
            None
        };
        self.by_id.insert(row.id, Arc::new(row));
        if let Some(id) = surplus {
            self.remove(id);
        }

        while self.by_id.len() > CHECKS_MAX || self.bytes > OUTPUTS_MAX {
            let Some(oldest) = self.by_id.keys().next().copied() else {
                break;
            };
            self.remove(oldest);
        }
    }

    /// Removes the rows of the check that was deregistered first. If it has a newer row, it was
    /// registered again, and keeps its history.
    fn forget_oldest_removed(&mut self) {
        let Some((key, last)) = self.removed.pop_front() else {
            return;
        };
        let ids = self
            .of_check
            .get(&key)
            .filter(|ids| ids.back() <= Some(&last))
            .cloned();
        ids.into_iter().flatten().for_each(|id| self.remove(id));
    }

    /// Removes the oldest row of some check.
    fn remove(&mut self, id: u64) {
        let Some(row) = self.by_id.remove(&id) else {
            return;
        };
        self.bytes -= row.output.len();
        let key = (row.node.folded(), row.check.clone());
        if let Some(ids) = self.of_check.get_mut(&key) {
            ids.pop_front();
            if ids.is_empty() {
                self.of_check.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::Index;

    use super::super::row::Change;
    use super::*;

    fn row(kind: RowKind, action: Change) -> ChangeRow {
        ChangeRow::new(Index(1), kind, action)
    }

    fn check(id: &str, output: &str) -> ChangeRow {
        ChangeRow {
            node: NodeName::parse("n1").unwrap(),
            check: CheckId::parse(id).unwrap(),
            output: output.into(),
            ..row(RowKind::Check, Change::Critical)
        }
    }

    #[test]
    fn ids_increase_when_the_clock_does_not() {
        let mut journal = Journal::default();
        for now in [100, 50, 50, 200] {
            journal.add(row(RowKind::Leader, Change::Lost), now);
        }
        let ids = |after| {
            journal
                .list(&RowFilter::default(), after)
                .iter()
                .map(|row| row.id)
                .collect::<Vec<_>>()
        };
        assert_eq!(ids(0), [100, 101, 102, 200]);
        assert_eq!(ids(101), [102, 200]);
    }

    #[test]
    fn many_keys_do_not_push_out_other_rows() {
        let mut journal = Journal::default();
        journal.add(row(RowKind::Service, Change::Added), 1);
        (0..3000).for_each(|n| journal.add(row(RowKind::Key, Change::Set), n));
        let kinds = |kind| RowFilter {
            kinds: vec![kind],
            ..RowFilter::default()
        };
        assert_eq!(journal.list(&kinds(RowKind::Service), 0).len(), 1);
        assert_eq!(journal.list(&kinds(RowKind::Key), 0).len(), ROWS_MAX);
    }

    #[test]
    fn a_flapping_check_does_not_push_out_the_history_of_another() {
        let mut journal = Journal::default();
        journal.add(check("calm", "é".repeat(OUTPUT_MAX).as_str()), 1);
        (0..3000).for_each(|n| journal.add(check("flaps", ""), n));
        let of = |check: &str| {
            journal.list(
                &RowFilter {
                    check: check.into(),
                    ..RowFilter::default()
                },
                0,
            )
        };
        assert_eq!(of("flaps").len(), CHECK_ROWS_MAX);
        assert_eq!(of("calm").len(), 1);
        assert_eq!(of("calm")[0].output.len(), OUTPUT_MAX);
    }

    #[test]
    fn only_the_last_removed_checks_keep_their_history() {
        let mut journal = Journal::default();
        let come_and_go = |journal: &mut Journal, id: &str| {
            let ChangeRow {
                node, check: name, ..
            } = check(id, "");
            journal.add(check(id, ""), 1);
            journal.check_removed(&node, &name);
        };
        come_and_go(&mut journal, "returns");
        journal.add(check("returns", ""), 1);
        (0..=REMOVED_MAX).for_each(|n| come_and_go(&mut journal, &n.to_string()));
        let rows = |check: &str| {
            journal
                .list(
                    &RowFilter {
                        check: check.into(),
                        ..RowFilter::default()
                    },
                    0,
                )
                .len()
        };
        assert_eq!(["returns", "0", "1"].map(rows), [2, 0, 1]);
    }

    #[test]
    fn outputs_and_rows_of_checks_are_bounded() {
        let mut journal = Journal::default();
        let long = "x".repeat(OUTPUT_MAX);
        (0..2 * CHECKS_MAX as u64).for_each(|n| journal.add(check(&n.to_string(), &long), n));
        assert_eq!(journal.checks.by_id.len(), OUTPUTS_MAX / OUTPUT_MAX);
        assert_eq!(journal.checks.of_check.len(), journal.checks.by_id.len());
        assert_eq!(journal.checks.bytes, OUTPUTS_MAX);
    }
}
