//! Lock delays: the time in which no session gets a key after its holder has lost it.
//!
//! The former holder may not know yet that it has lost the lock, and needs time to stop. A delay is
//! a row, so it outlasts elections, restarts and restores. The registry has no clock: the proposer
//! of a lock looks for the row, and the leader ends it with a note.

use callboard_proto::Index;
use callboard_proto::session::SessionRow;
use callboard_proto::text::Text;
use imbl::ordmap::DiffItem;

use crate::state::{Change, Registry};
use crate::table::LockDelay;
use crate::topic::{ChangedTopics, Topic};

impl Registry {
    /// The delay of a key, while it lasts.
    #[must_use]
    pub fn lock_delay(&self, key: &str) -> Option<LockDelay> {
        self.lock_delays.get(key).copied()
    }

    /// A state with nothing but the delays of this one.
    #[must_use]
    pub fn only_lock_delays(&self) -> Registry {
        Registry {
            lock_delays: self.lock_delays.clone(),
            ..Registry::default()
        }
    }

    /// The keys whose delays differ from those of an earlier state, each with its present delay.
    pub fn lock_delays_since<'a>(
        &'a self,
        earlier: &'a Registry,
    ) -> impl Iterator<Item = (&'a Text, Option<LockDelay>)> {
        let changes = earlier.lock_delays.diff(&self.lock_delays);
        changes.map(|change| match change {
            DiffItem::Add(key, delay)
            | DiffItem::Update {
                new: (key, delay), ..
            } => (key, Some(*delay)),
            DiffItem::Remove(key, _) => (key, None),
        })
    }

    /// Starts the delay of a key that a session has lost.
    pub(crate) fn start_lock_delay(
        &mut self,
        key: &Text,
        holder: &SessionRow,
        change: &mut Change<'_>,
    ) {
        let length = holder.lock_delay();
        if !length.is_zero() {
            let since = change.touch(Topic::LockDelays);
            self.lock_delays
                .insert(key.clone(), LockDelay { length, since });
        }
    }

    /// Ends delays, each by its key and the index at which it began.
    pub(crate) fn end_lock_delays(&mut self, ended: &[(Text, Index)], touched: &mut ChangedTopics) {
        for (key, since) in ended {
            if self.lock_delay(key).is_some_and(|it| it.since == *since) {
                self.lock_delays.remove(key);
                touched.add(Topic::LockDelays);
            }
        }
    }
}
