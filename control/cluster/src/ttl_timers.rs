//! Timers for everything that expires without renewal: TTL checks, sessions, lock delays. Time is
//! an argument.
//!
//! They exist only in the leader's memory. A renewal that changes nothing never reaches the log,
//! and a new leader restarts every timer.

use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;
use std::time::{Duration, Instant};

use crate::pauses::Pause;

/// The timers of one kind, by key.
#[derive(Debug)]
pub struct TtlTimers<K> {
    by_key: HashMap<K, Timer>,
    queue: BTreeSet<(Instant, K)>,
}

#[derive(Debug)]
struct Timer {
    at: Instant,
    ttl: Duration,
    /// Whether the timer has fired, so that the expiry may be on its way to the log.
    expired: bool,
}

impl<K> Default for TtlTimers<K> {
    fn default() -> TtlTimers<K> {
        TtlTimers {
            by_key: HashMap::new(),
            queue: BTreeSet::new(),
        }
    }
}

/// The state of a timer when it was renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The timer was running.
    InTime,
    /// The timer had fired: the registry may be about to record the expiry.
    Late,
}

impl<K: Clone + Ord + Hash> TtlTimers<K> {
    /// Starts or restarts a timer. Returns whether the next one now fires earlier.
    pub fn start(&mut self, key: K, ttl: Duration, now: Instant) -> bool {
        let at = now + ttl;
        let is_sooner = self.next().is_none_or(|next| at < next);
        if let Some(earlier) = self.by_key.insert(
            key.clone(),
            Timer {
                at,
                ttl,
                expired: false,
            },
        ) {
            self.queue.remove(&(earlier.at, key.clone()));
        }
        self.queue.insert((at, key));
        is_sooner
    }

    /// Renews a timer; `None` if the key is unknown.
    pub fn renew(&mut self, key: &K, now: Instant) -> Option<Renewal> {
        let deadline = self.by_key.get_mut(key)?;
        self.queue.remove(&(deadline.at, key.clone()));
        deadline.at = now + deadline.ttl;
        self.queue.insert((deadline.at, key.clone()));
        let late = std::mem::take(&mut deadline.expired);
        Some(if late { Renewal::Late } else { Renewal::InTime })
    }

    /// Lets a running timer fire at another time.
    pub fn expire(&mut self, key: &K, at: Instant) {
        if let Some(deadline) = self.by_key.get_mut(key)
            && self.queue.remove(&(deadline.at, key.clone()))
        {
            deadline.at = at;
            self.queue.insert((at, key.clone()));
        }
    }

    /// Removes a timer.
    pub fn remove(&mut self, key: &K) {
        if let Some(deadline) = self.by_key.remove(key) {
            self.queue.remove(&(deadline.at, key.clone()));
        }
    }

    /// Returns the timers that fire now, each once.
    pub fn due(&mut self, now: Instant) -> Vec<K> {
        let mut due = Vec::new();
        while self.queue.first().is_some_and(|(at, _)| *at <= now) {
            let Some((_, key)) = self.queue.pop_first() else {
                break;
            };
            if let Some(deadline) = self.by_key.get_mut(&key) {
                deadline.expired = true;
            }
            due.push(key);
        }
        due
    }

    /// As [`Self::due`], but a timer whose renewal the pause may have held up gets a whole TTL from
    /// the end of the pause. Other timers keep their time, so that regular pauses cannot prevent
    /// every expiry.
    pub fn due_despite(&mut self, pause: Option<Pause>, now: Instant) -> Vec<K> {
        let mut due = self.due(now);
        let Some(Pause { ended, length }) = pause else {
            return due;
        };

        due.retain(|key| {
            let Timer { at, ttl, .. } = self.by_key[key];
            let is_excused = at <= ended + length && now < ended + ttl;
            if is_excused {
                self.renew(key, ended);
            }
            !is_excused
        });
        due
    }

    /// When the next timer fires.
    pub fn next(&self) -> Option<Instant> {
        self.queue.first().map(|(at, _)| *at)
    }

    /// Whether the timer has fired and was not renewed since.
    pub fn has_fired(&self, key: &K) -> bool {
        self.by_key
            .get(key)
            .is_some_and(|deadline| deadline.expired)
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }
}

/// Waits until the next timer fires, or for ever if there is none.
pub async fn sleep_until(next: Option<Instant>) {
    match next {
        Some(next) => tokio::time::sleep_until(next.into()).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_renewal_restarts_the_timer_and_reports_whether_it_was_late() {
        let begin = Instant::now();
        let second = Duration::from_secs(1);
        let mut timers = TtlTimers::<u8>::default();
        timers.start(1, 2 * second, begin);
        assert_eq!(timers.renew(&1, begin + second), Some(Renewal::InTime));
        assert!(timers.due(begin + 2 * second).is_empty());
        assert_eq!(timers.due(begin + 3 * second), [1]);
        assert!(timers.due(begin + 9 * second).is_empty());
        assert_eq!(timers.renew(&1, begin + 9 * second), Some(Renewal::Late));
        assert_eq!(timers.next(), Some(begin + 11 * second));
        timers.remove(&1);
        assert_eq!(timers.next(), None);
        assert_eq!(timers.renew(&1, begin), None);
    }

    #[test]
    fn a_start_reports_whether_the_next_timer_is_earlier() {
        let now = Instant::now();
        let mut timers = TtlTimers::<u8>::default();
        let starts = [(1, 5), (2, 7), (1, 5), (2, 3), (2, 9), (3, 4)];
        let sooner =
            starts.map(|(key, seconds)| timers.start(key, Duration::from_secs(seconds), now));
        assert_eq!(sooner, [true, false, false, true, false, true]);
        assert_eq!(timers.due(now + Duration::from_secs(9)), [3, 1, 2]);
    }

    #[test]
    fn a_pause_gives_a_new_ttl_to_the_timers_that_ran_out_in_it_or_soon_after() {
        let begin = Instant::now();
        let at = |second| begin + Duration::from_secs(second);
        let mut timers = TtlTimers::default();
        for ttl in [5, 15, 30] {
            timers.start(ttl, Duration::from_secs(ttl), begin);
        }

        let pause = Some(Pause {
            ended: at(10),
            length: Duration::from_secs(8),
        });
        let mut fired = Vec::new();
        for second in 10..60 {
            let due = timers.due_despite(pause, at(second));
            fired.extend(due.into_iter().map(|ttl| (ttl, second)));
        }
        assert_eq!(fired, [(5, 15), (15, 25), (30, 30)]);
    }

    proptest! {
        #[test]
        fn a_timer_fires_exactly_when_its_last_renewal_is_older_than_the_ttl(steps in proptest::collection::vec((0u8..4, 0u64..2000), 1..60)) {
            let begin = Instant::now();
            let ttl = Duration::from_millis(500);
            let mut timers = TtlTimers::<u8>::default();
            let mut model: HashMap<u8, Option<Instant>> = HashMap::new();
            let mut now = begin;
            for (id, millis) in steps {
                now += Duration::from_millis(millis);
                let mut due = timers.due(now);
                due.sort();
                let mut expected: Vec<u8> =
                    model.iter().filter(|(_, at)| at.is_some_and(|at| at + ttl <= now)).map(|(key, _)| *key).collect();
                expected.sort();
                prop_assert_eq!(&due, &expected);
                for key in due {
                    model.insert(key, None);
                }
                if model.contains_key(&id) {
                    timers.renew(&id, now);
                } else {
                    timers.start(id, ttl, now);
                }
                model.insert(id, Some(now));
                prop_assert_eq!(timers.queue.len() + model.values().filter(|at| at.is_none()).count(), timers.len());
            }
        }
    }
}
