//! Which members have responded to the messages of this node, and when.
//!
//! A leader sends heartbeats to all members, and a voter without a leader keeps asking the others
//! for their votes. So both know whom they reach. A follower sends nothing, and has to ask its
//! leader.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a member that is gone is remembered.
const KEPT: Duration = Duration::from_secs(600);

/// For each member, when the last message was sent to which it has responded. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Responses(Arc<Mutex<HashMap<u64, Instant>>>);

impl Responses {
    pub(crate) fn record(&self, member: u64, sent: Instant) {
        let mut members = self.0.lock();
        if let Some(last) = members.get_mut(&member) {
            *last = sent.max(*last);
            return;
        }
        members.retain(|_, last| last.elapsed() < KEPT);
        members.insert(member, sent);
    }

    pub(crate) fn last(&self, member: u64) -> Option<Instant> {
        self.0.lock().get(&member).copied()
    }
}
