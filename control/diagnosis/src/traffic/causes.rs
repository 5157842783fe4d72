//! Bad calls by cause and route, step by step.

use std::cmp::Reverse;
use std::collections::VecDeque;

use callboard_proto::api::traffic::{FAILURE_TEXT_MAX, FailureCount};

use super::series::{Span, Step, TROUBLE_STEPS, newest};

/// The last steps that had any, oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Causes(VecDeque<(Step, Vec<FailureCount>)>);

impl Causes {
    pub(super) fn add(&mut self, step: Step, row: FailureCount) {
        if row.calls > 0 {
            row.add_to(newest(&mut self.0, step, TROUBLE_STEPS));
        }
    }

    pub(super) fn within(&self, span: Span) -> impl Iterator<Item = &FailureCount> {
        let steps = self.0.iter().filter(move |(step, _)| span.contains(step));
        steps.flat_map(|(_, rows)| rows)
    }

    pub(super) fn last(&self) -> Option<Step> {
        self.0.back().map(|(step, _)| *step)
    }

    pub(super) fn keep_from(&mut self, first: Step) {
        self.0.retain(|(step, _)| *step >= first);
    }

    pub(super) fn size(&self) -> usize {
        let rows: usize = self.0.iter().map(|(_, rows)| rows.len()).sum();
        rows * (size_of::<FailureCount>() + FAILURE_TEXT_MAX)
    }
}

/// Adds up rows in a bounded table, the most frequent first.
pub(super) fn added_up<'a>(rows: impl Iterator<Item = &'a FailureCount>) -> Vec<FailureCount> {
    // Only the first rows of a table keep their route.
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|row| Reverse(row.calls));

    let mut table = Vec::new();
    for row in rows {
        row.clone().add_to(&mut table);
    }
    table.sort_by_key(|row| Reverse(row.calls));
    table
}
