//! Broadcasts to all members: a leave, the cancellation of a leave, and user events.
//!
//! Each broadcast has a Lamport time (Lamport 1978), and members forward it a bounded number of
//! times. This file decides which broadcasts are new: it remembers the last ones, and treats any
//! that is older than all of those as a duplicate. The last user events are stored whole, for
//! members that were cut off when they were sent. foca calls the receiver; the gossip task collects
//! what is new.

use std::collections::{HashSet, VecDeque};
use std::hash::Hasher as _;
use std::sync::Arc;

use callboard_proto::api::event::EVENTS_MAX;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::member_info::MemberInfo;

/// The first byte of every broadcast: the format version.
const FORMAT: u8 = 1;
/// How many broadcasts are remembered.
const KNOWN_MAX: usize = 4096;
/// How many user events are stored for members that missed them: as many as a node lists.
const EVENTS_STORED_MAX: usize = EVENTS_MAX;
/// The Lamport time of a node that received nothing yet. It is Consul's, whose clients show the
/// times of events.
const TIME_FIRST: u64 = 1;
/// The longest broadcast, in bytes: it shares a datagram with a header.
pub const BROADCAST_MAX: usize = 1024;

/// The content of a broadcast.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Broadcast {
    /// A member leaves.
    Leave {
        /// The name of the member.
        name: String,
        /// The last incarnation to which this applies.
        incarnation: u64,
        /// Whether to remove the member from the list as soon as it is down.
        prune: bool,
    },
    /// A member that was ordered to leave stays.
    Stay {
        /// The name of the member.
        name: String,
    },
    /// A user event, in the encoding of the module `event`.
    Event(Vec<u8>),
}

/// A broadcast with its time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TimedBroadcast {
    /// The Lamport time.
    pub time: u64,
    /// The content.
    pub content: Broadcast,
}

/// The broadcast is too long, malformed, or of an unknown version.
#[derive(Debug, thiserror::Error)]
#[error("malformed broadcast")]
pub(super) struct Malformed;

impl TimedBroadcast {
    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_extend(self, vec![FORMAT])
            .expect("broadcasts are plain data and always encode")
    }

    fn decode(data: &[u8]) -> Result<TimedBroadcast, Malformed> {
        match data.split_first() {
            Some((&FORMAT, rest)) if data.len() <= BROADCAST_MAX => {
                postcard::from_bytes(rest).map_err(|_malformed| Malformed)
            }
            _ => Err(Malformed),
        }
    }
}

/// The received broadcasts.
struct BroadcastLog {
    known: HashSet<u64>,
    /// Hash and time of each known broadcast, in the order of arrival.
    order: VecDeque<(u64, u64)>,
    /// The highest time among the broadcasts that were dropped from `known`.
    floor: u64,
    /// The highest time received.
    time: u64,
    /// New broadcasts that the gossip task has not collected yet.
    new: Vec<TimedBroadcast>,
    /// The last events, in the order of arrival.
    events: VecDeque<TimedBroadcast>,
    /// The time at which this node joined others. Events of either side up to then are not sent to
    /// the other.
    joined_at: u64,
}

impl Default for BroadcastLog {
    fn default() -> BroadcastLog {
        BroadcastLog {
            known: HashSet::new(),
            order: VecDeque::new(),
            floor: 0,
            time: TIME_FIRST,
            new: Vec::new(),
            events: VecDeque::new(),
            joined_at: 0,
        }
    }
}

impl BroadcastLog {
    /// Records a broadcast. Returns its key if it is new.
    fn receive(&mut self, data: &[u8]) -> Result<Option<BroadcastKey>, Malformed> {
        let broadcast = TimedBroadcast::decode(data)?;
        let mut hasher = twox_hash::XxHash3_64::with_seed(0);
        hasher.write(data);
        let hash = hasher.finish();
        if broadcast.time < self.floor || !self.known.insert(hash) {
            return Ok(None);
        }
        self.time = self.time.max(broadcast.time);
        self.order.push_back((hash, broadcast.time));
        if self.order.len() > KNOWN_MAX
            && let Some((hash, time)) = self.order.pop_front()
        {
            self.known.remove(&hash);
            self.floor = self.floor.max(time);
        }
        if matches!(broadcast.content, Broadcast::Event(_)) {
            if self.events.len() == EVENTS_STORED_MAX {
                self.events.pop_front();
            }
            self.events.push_back(broadcast.clone());
        }
        self.new.push(broadcast);
        Ok(Some(BroadcastKey(hash)))
    }
}

/// The key by which foca identifies a broadcast.
pub(super) struct BroadcastKey(u64);

impl foca::Invalidates for BroadcastKey {
    fn invalidates(&self, other: &BroadcastKey) -> bool {
        self.0 == other.0
    }
}

/// Receives broadcasts from foca and gives new ones to the gossip task; clones share one log.
#[derive(Clone, Default)]
pub(super) struct BroadcastReceiver {
    log: Arc<Mutex<BroadcastLog>>,
}

impl BroadcastReceiver {
    /// Takes the new broadcasts.
    pub(super) fn take_new(&self) -> Vec<TimedBroadcast> {
        std::mem::take(&mut self.log.lock().new)
    }

    /// Gives a broadcast a time after all received ones.
    pub(super) fn timestamp(&self, content: Broadcast) -> TimedBroadcast {
        // Another node may send any time, so the addition can overflow. From the highest time on,
        // all are equal.
        TimedBroadcast {
            time: self.log.lock().time.saturating_add(1),
            content,
        }
    }

    /// The highest time received.
    pub(super) fn time(&self) -> u64 {
        self.log.lock().time
    }

    /// Records the time of another node.
    pub(super) fn witness(&self, time: u64) {
        let mut log = self.log.lock();
        log.time = log.time.max(time);
    }

    /// Records that this node joins others; `time` is the time of the other node.
    pub(super) fn join(&self, time: u64) {
        let mut log = self.log.lock();
        log.joined_at = log.time.max(time);
    }

    /// The last events since this node joined others, for members that may have missed them.
    pub(super) fn events(&self) -> Vec<TimedBroadcast> {
        let log = self.log.lock();
        log.events
            .iter()
            .filter(|event| event.time > log.joined_at)
            .cloned()
            .collect()
    }

    /// Records the events that another node received, except those from before this node joined.
    pub(super) fn receive_missed(&self, mut events: Vec<TimedBroadcast>) {
        let mut log = self.log.lock();
        events.retain(|event| {
            matches!(event.content, Broadcast::Event(_)) && event.time > log.joined_at
        });
        events.sort_by_key(|event| event.time);
        let surplus = events.len().saturating_sub(EVENTS_STORED_MAX);
        for event in &events[surplus..] {
            // Only an event that exceeds the limit fails here, and no node sends one.
            let _ = log.receive(&event.encode());
        }
    }

    /// Records a broadcast of this node without foca.
    pub(super) fn receive_local(&self, data: &[u8]) {
        // The data was encoded by this node, so it decodes.
        let _ = self.log.lock().receive(data);
    }
}

impl foca::BroadcastHandler<MemberInfo> for BroadcastReceiver {
    type Key = BroadcastKey;
    type Error = Malformed;

    fn receive_item(
        &mut self,
        data: &[u8],
        _sender: Option<&MemberInfo>,
    ) -> Result<Option<BroadcastKey>, Malformed> {
        self.log.lock().receive(data)
    }
}

#[cfg(test)]
mod tests {
    use foca::BroadcastHandler as _;

    use super::*;

    #[test]
    fn a_broadcast_is_new_once_and_times_only_grow() {
        let mut receiver = BroadcastReceiver::default();
        let first = receiver.timestamp(Broadcast::Stay { name: "a".into() });
        assert_eq!(first.time, 2);
        assert!(
            receiver
                .receive_item(&first.encode(), None)
                .unwrap()
                .is_some()
        );
        assert!(
            receiver
                .receive_item(&first.encode(), None)
                .unwrap()
                .is_none()
        );
        assert_eq!(receiver.take_new(), std::slice::from_ref(&first));
        assert!(receiver.take_new().is_empty());
        receiver.witness(9);
        assert_eq!(receiver.timestamp(Broadcast::Event(vec![1])).time, 10);
        // The same content with another time is another broadcast.
        let again = TimedBroadcast { time: 3, ..first };
        assert!(
            receiver
                .receive_item(&again.encode(), None)
                .unwrap()
                .is_some()
        );
        assert!(receiver.receive_item(&[], None).is_err());
        assert!(receiver.receive_item(&[FORMAT, 255], None).is_err());
        assert!(receiver.receive_item(&[FORMAT + 1, 0], None).is_err());
    }

    #[test]
    fn missed_events_are_received_once_and_those_from_before_the_join_never() {
        let event = |time: u64| TimedBroadcast {
            time,
            content: Broadcast::Event(time.to_be_bytes().to_vec()),
        };
        let times = |receiver: &BroadcastReceiver| {
            receiver
                .take_new()
                .iter()
                .map(|event| event.time)
                .collect::<Vec<_>>()
        };
        let one = BroadcastReceiver::default();
        let other = BroadcastReceiver::default();
        one.receive_local(&event(2).encode());
        // The nodes join: earlier events are not exchanged.
        let time = one.time();
        let theirs = other.time();
        one.join(theirs);
        other.join(time);
        other.witness(time);
        assert_eq!((one.events(), times(&one)), (Vec::new(), vec![2]));
        for time in [3, 5, 4] {
            one.receive_local(&event(time).encode());
        }
        other.receive_local(&event(4).encode());
        assert_eq!(times(&other), [4]);
        let sent = [
            one.events(),
            vec![
                event(2),
                TimedBroadcast {
                    time: 9,
                    content: Broadcast::Stay { name: "a".into() },
                },
            ],
        ]
        .concat();
        other.receive_missed(sent.clone());
        assert_eq!(
            times(&other),
            [3, 5],
            "in the order of their times, without known ones, older ones and other broadcasts"
        );
        other.receive_missed(sent);
        assert!(times(&other).is_empty());
        assert_eq!(other.events().len(), 3);
        // Remote input is bounded and may contain any time.
        other.receive_missed((10..1_010).map(event).chain([event(u64::MAX)]).collect());
        assert_eq!(
            (times(&other).len(), other.events().len()),
            (EVENTS_STORED_MAX, EVENTS_STORED_MAX)
        );
        assert_eq!(other.timestamp(Broadcast::Event(Vec::new())).time, u64::MAX);
    }

    #[test]
    fn a_broadcast_older_than_the_remembered_ones_is_a_duplicate() {
        let mut receiver = BroadcastReceiver::default();
        let encoded = |time: u64| {
            TimedBroadcast {
                time,
                content: Broadcast::Event(time.to_be_bytes().to_vec()),
            }
            .encode()
        };
        for time in 1..=(KNOWN_MAX as u64 + 10) {
            assert!(
                receiver
                    .receive_item(&encoded(time), None)
                    .unwrap()
                    .is_some()
            );
        }
        assert!(receiver.receive_item(&encoded(3), None).unwrap().is_none());
        let log = receiver.log.lock();
        assert_eq!((log.known.len(), log.order.len()), (KNOWN_MAX, KNOWN_MAX));
    }
}
