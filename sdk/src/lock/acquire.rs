//! Decides what a contender for a lock does next. Pure, without a socket or a clock; randomness is
//! an argument.
//!
//! A free key is tried. If a try fails although the key looked free, either a lock delay is
//! running, whose end is not reported, so the contender tries again after a pause; or another
//! contender was faster, which the query reports. If the response to a try is lost, the lock may
//! have been acquired, so the next read decides. Used by `mutex`.

use std::time::Duration;

use callboard_proto::api::kv::KvShown;

use crate::retry::Backoff;

/// The pauses between tries during a lock delay of unknown length.
const DELAYED: Backoff = Backoff {
    base: Duration::from_millis(500),
    max: Duration::from_secs(5),
};

/// The state of the key, as a read shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyState {
    /// No session holds it, or it does not exist.
    Free,
    /// This session holds it.
    Mine,
    /// Another session holds it.
    Held,
    /// It is in use for another purpose: its flags differ.
    Foreign,
}

impl KeyState {
    /// Classifies the row of a key.
    pub(super) fn of(row: Option<&KvShown>, session: &str, flags: u64) -> Self {
        match row {
            None => KeyState::Free,
            Some(row) if *row.session == *session => KeyState::Mine,
            Some(row) if row.flags != flags => KeyState::Foreign,
            Some(row) if row.session.is_empty() => KeyState::Free,
            Some(_) => KeyState::Held,
        }
    }
}

/// What to do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Try to acquire it.
    Try,
    /// Wait for a change of the key.
    Wait,
    /// Wait for a change of the key, at most for this time; then try.
    Pause(Duration),
    /// It is acquired: read the token.
    Confirm,
    /// It cannot be used as a lock.
    Conflict,
}

/// Counts the failed tries.
#[derive(Debug, Default)]
pub(super) struct Contender {
    refused: u32,
}

impl Contender {
    /// Decides what a read of the key means.
    pub(super) fn saw(&mut self, state: KeyState) -> Step {
        match state {
            KeyState::Free => Step::Try,
            KeyState::Mine => Step::Confirm,
            KeyState::Held => {
                self.refused = 0;
                Step::Wait
            }
            KeyState::Foreign => Step::Conflict,
        }
    }

    /// Decides what the response to a try means: acquired, not acquired, or lost.
    pub(super) fn tried(&mut self, acquired: Option<bool>, random: u32) -> Step {
        if acquired == Some(true) {
            return Step::Confirm;
        }
        self.refused = self.refused.saturating_add(1);
        Step::Pause(DELAYED.delay(self.refused, random))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(session: &str, flags: u64) -> KvShown {
        KvShown {
            lock_index: 1,
            key: "k".into(),
            flags,
            value: None,
            session: session.into(),
            create_index: callboard_proto::Index(1),
            modify_index: callboard_proto::Index(1),
        }
    }

    #[test]
    fn a_key_is_classified_by_its_holder_and_flags() {
        for (row, state) in [
            (None, KeyState::Free),
            (Some(row("", 7)), KeyState::Free),
            (Some(row("me", 7)), KeyState::Mine),
            (Some(row("other", 7)), KeyState::Held),
            (Some(row("", 0)), KeyState::Foreign),
            (Some(row("other", 0)), KeyState::Foreign),
        ] {
            assert_eq!(KeyState::of(row.as_ref(), "me", 7), state, "{row:?}");
        }
    }

    #[test]
    fn pauses_grow_during_a_lock_delay() {
        let mut contender = Contender::default();
        assert_eq!(contender.saw(KeyState::Free), Step::Try);
        let pauses: Vec<Step> = (0..5).map(|_| contender.tried(Some(false), 0)).collect();
        let millis =
            [500, 1000, 2000, 4000, 5000].map(|pause| Step::Pause(Duration::from_millis(pause)));
        assert_eq!(pauses, millis);
        assert_eq!(contender.saw(KeyState::Held), Step::Wait);
        assert_eq!(
            contender.tried(None, 0),
            millis[0],
            "another holder resets the pauses"
        );
        assert_eq!(
            contender.saw(KeyState::Mine),
            Step::Confirm,
            "the lock was acquired, but the response was lost"
        );
    }
}
