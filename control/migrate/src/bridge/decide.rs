//! Decides what becomes of one row. Pure.

use callboard_proto::bridge::Side;

use crate::document::{RowId, RowKind};
use crate::ledger::{ABSENT, Entry, Marks};

/// Who has locked a key on the following side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lock {
    Free,
    /// The bridge.
    Blocked,
    /// An application.
    Held,
}

/// What is known of a row.
#[derive(Debug, Clone, Copy)]
pub(super) struct Case {
    pub(super) leader: Side,
    /// Its marks on the two sides.
    pub(super) now: Marks,
    /// What the ledger remembers of it.
    pub(super) entry: Option<Entry>,
    pub(super) lock: Lock,
    /// Whether the operator discards the writes on the following side.
    pub(super) overwrites: bool,
}

/// What to do with a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// It is in step.
    Record,
    /// The follower gets the leader's state.
    Write,
    /// The same, in place of a user's write.
    Replace,
    /// A token that was deleted in Consul is deleted in Callboard, although Callboard leads.
    Revoke,
    /// Only Callboard has it, and keeps it to itself.
    Own,
    /// The follower has stored it with other contents.
    Altered,
    /// A user has written it on the following side.
    Conflict,
}

/// Decides what the bridge does with one row. It compares the row on both sides with the ledger,
/// the record of their last agreement, which tells on which side the row has changed.
///
/// A *mark* is the digest of the row on one side, or `ABSENT`. The leader's changes are copied. A
/// change on the following side is a conflict, unless one of the exceptions below holds.
pub(super) fn decide(row: &RowId, case: Case) -> Step {
    let Case {
        leader,
        now,
        entry,
        lock,
        overwrites,
    } = case;
    let follower = leader.other();
    let is_token = row.noun == RowKind::Token;

    // A row is Callboard's own if it appeared there while Consul led, and Consul still lacks it.
    let is_own = now[Side::Consul] == ABSENT
        && entry.map_or(leader == Side::Consul, |entry| entry == Entry::Own);

    // These cases need no comparison with the past. `then` has the marks of the last agreement.
    let then = match (lock, entry) {
        _ if now[leader] == now[follower] => return Step::Record,
        // The bridge has locked the follower's key to *block* it, because the real lock is on the
        // leading side. Deleting the key would end the block.
        (Lock::Blocked, _) if now[leader] == ABSENT => return Step::Record,
        (Lock::Held, _) => return Step::Conflict,
        // The follower's state is the bridge's own work: a block, or an unconfirmed write.
        (Lock::Blocked, _) | (_, Some(Entry::Writing)) => return Step::Write,
        // Callboard's own rows stay out of Consul, unless the operator asks to overwrite it. Its
        // own tokens always stay out.
        _ if is_own && overwrites && leader == Side::Callboard && !is_token => return Step::Write,
        _ if is_own => return Step::Own,
        (_, Some(Entry::Own)) if leader == Side::Consul => return Step::Replace,
        (_, Some(Entry::Synced(then))) => then,
        (_, Some(Entry::Own) | None) => [ABSENT; 2],
    };

    // The follower is unchanged, so it gets the leader's state. If the leader is unchanged too, the
    // follower has stored the row in another form, and a further write would not help.
    if now[follower] == then[follower] {
        return if now == then && !now.contains(&ABSENT) {
            Step::Altered
        } else {
            Step::Write
        };
    }

    // From here on, a user has changed the row on the following side.
    // If that deleted a token in Consul, the token must stop working in Callboard too.
    if is_token && now[follower] == ABSENT && leader == Side::Callboard {
        return Step::Revoke;
    }

    // A conflict must not hold up a revocation: a right that has changed on the leading side wins.
    let changes_rights =
        row.grants() && ![ABSENT, now[leader]].contains(&then[leader]) && now[follower] != ABSENT;
    if overwrites || changes_rights {
        Step::Replace
    } else {
        Step::Conflict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_history_of_a_row_has_its_step() {
        use {RowKind::*, Side::*};
        let synced = Some(Entry::Synced([1, 1]));
        // The step without and with `overwrite`.
        for (noun, leader, entry, now, steps) in [
            (Key, Consul, None, [1, 0], [Step::Write; 2]),
            (Key, Consul, None, [0, 1], [Step::Own; 2]),
            (Key, Consul, None, [1, 2], [Step::Conflict, Step::Replace]),
            (Token, Consul, synced, [0, 1], [Step::Write; 2]),
            (Token, Consul, synced, [0, 2], [Step::Replace; 2]),
            (
                Token,
                Consul,
                synced,
                [1, 0],
                [Step::Conflict, Step::Replace],
            ),
            (Token, Callboard, synced, [0, 1], [Step::Revoke; 2]),
            (Token, Callboard, synced, [0, 2], [Step::Revoke; 2]),
            (Token, Callboard, None, [0, 1], [Step::Write; 2]),
            (Token, Callboard, Some(Entry::Own), [0, 1], [Step::Own; 2]),
            (
                Policy,
                Callboard,
                Some(Entry::Own),
                [0, 1],
                [Step::Own, Step::Write],
            ),
            (
                Key,
                Callboard,
                None,
                [1, 0],
                [Step::Conflict, Step::Replace],
            ),
            (
                Key,
                Callboard,
                synced,
                [2, 3],
                [Step::Conflict, Step::Replace],
            ),
            (
                Key,
                Callboard,
                Some(Entry::Writing),
                [2, 3],
                [Step::Write; 2],
            ),
            (
                Config,
                Callboard,
                Some(Entry::Synced([1, 2])),
                [1, 2],
                [Step::Altered; 2],
            ),
        ] {
            let row = RowId {
                noun,
                name: "a".to_owned(),
            };
            let found = [false, true].map(|overwrites| {
                decide(
                    &row,
                    Case {
                        leader,
                        now,
                        entry,
                        lock: Lock::Free,
                        overwrites,
                    },
                )
            });
            assert_eq!(found, steps, "{noun:?} {leader} {entry:?} {now:?}");
        }
    }
}
