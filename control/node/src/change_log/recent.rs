//! The subjects that changed lately, in steps, so that a client that was away for some seconds
//! learns what it missed. Pure.

use std::collections::VecDeque;
use std::sync::Arc;

use callboard_cluster::acl::Access;
use callboard_proto::Index;

use super::subject::{Subject, Subjects};

/// The maximum number of steps; there are at most ten in a second.
const STEPS_MAX: usize = 256;

/// Which steps a reader has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position(u64);

/// The changes that a reader has not seen yet.
#[derive(Debug, PartialEq, Eq)]
pub struct News {
    /// The index of the registry after these changes.
    pub index: Index,
    /// The changed subjects that the reader may see.
    pub subjects: Subjects,
    /// The position after these changes.
    pub position: Position,
}

#[derive(Default)]
pub(super) struct Recent {
    steps: VecDeque<(Index, Arc<Subjects>)>,
    /// How many steps were dropped, and the index that they led to.
    dropped: u64,
    dropped_to: Index,
    /// The index of the last compared state.
    index: Index,
}

impl Recent {
    pub(super) fn add(&mut self, index: Index, subjects: Subjects) {
        self.index = index;
        if subjects.is_empty() {
            return;
        }
        if self.steps.len() == STEPS_MAX
            && let Some((index, _)) = self.steps.pop_front()
        {
            self.dropped += 1;
            self.dropped_to = index;
        }
        self.steps.push_back((index, Arc::new(subjects)));
    }

    /// Forgets all steps: the indexes before and after cannot be compared.
    pub(super) fn restart(&mut self, index: Index) {
        self.dropped += self.steps.len() as u64;
        self.steps.clear();
        self.dropped_to = index;
        self.add(index, Subjects::all());
    }

    fn end(&self) -> u64 {
        self.dropped + self.steps.len() as u64
    }

    /// The changes after a position.
    pub(super) fn since(&self, position: Position, access: &Access) -> News {
        let mut subjects = Subjects::default();
        match position.0.checked_sub(self.dropped) {
            Some(seen) => {
                let unseen = self
                    .steps
                    .iter()
                    .skip(usize::try_from(seen).unwrap_or(usize::MAX));
                unseen.for_each(|(_, step)| subjects.add_readable(step, access));
            }
            None => subjects.add(Subject::All),
        }
        News {
            index: self.index,
            subjects,
            position: Position(self.end()),
        }
    }

    /// The changes after an index, which may come from another server; without one, nothing.
    pub(super) fn since_index(&self, index: Option<Index>, access: &Access) -> News {
        let Some(index) = index else {
            return self.since(Position(self.end()), access);
        };
        if index < self.dropped_to || index > self.index {
            return News {
                index: self.index,
                subjects: Subjects::all(),
                position: Position(self.end()),
            };
        }
        let seen = self
            .steps
            .iter()
            .take_while(|(step, _)| *step <= index)
            .count() as u64;
        self.since(Position(self.dropped + seen), access)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(recent: &mut Recent, index: u64) {
        let mut subjects = Subjects::default();
        subjects.add(Subject::Key(Some(index.to_string().into())));
        recent.add(Index(index), subjects);
    }

    fn shown(news: &News) -> String {
        format!(
            "{} {}",
            news.index.0,
            serde_json::to_string(&news.subjects).unwrap()
        )
    }

    #[test]
    fn a_reader_learns_what_it_missed() {
        let access = Access::unrestricted();
        let mut recent = Recent::default();
        (5..=7).for_each(|index| step(&mut recent, index));
        let since = |index| shown(&recent.since_index(index, &access));
        assert_eq!(since(None), "7 []");
        assert_eq!(since(Some(Index(5))), r#"7 [["kv","6"],["kv","7"]]"#);
        assert_eq!(since(Some(Index(7))), "7 []");
        // Another server was ahead.
        assert_eq!(since(Some(Index(8))), r#"7 [["all"]]"#);
        let position = recent.since_index(None, &access).position;
        step(&mut recent, 9);
        assert_eq!(shown(&recent.since(position, &access)), r#"9 [["kv","9"]]"#);
    }

    #[test]
    fn a_reader_that_is_too_far_behind_has_to_read_everything() {
        let access = Access::unrestricted();
        let mut recent = Recent::default();
        step(&mut recent, 1);
        let first = recent.since_index(None, &access).position;
        (2..=STEPS_MAX as u64 + 2).for_each(|index| step(&mut recent, index));
        assert!(shown(&recent.since(first, &access)).ends_with(r#" [["all"]]"#));
        assert!(shown(&recent.since_index(Some(Index(1)), &access)).ends_with(r#" [["all"]]"#));
        recent.restart(Index(3));
        assert_eq!(
            shown(&recent.since_index(Some(Index(2)), &access)),
            r#"3 [["all"]]"#
        );
    }
}
