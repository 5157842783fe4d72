//! How the last calls to a service ended, so that an endpoint can be judged beside its peers.
//!
//! After a call that was not good, `stats` asks whether the endpoint's last calls of that class are
//! explained by the rate at which its peers have them.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use super::failure::Class;
use super::history::{Evidence, History};
use super::response_times::moving_mean;

/// The number of calls that are kept.
const KEPT: usize = 256;
/// The size of a shorter window for the peers' failure rate, because a shared failure may have just
/// begun.
const WINDOW: u32 = 8;
/// The minimum failure rate assumed for peers; the kept calls cannot distinguish it from zero.
const RATE_MIN: f32 = 0.01;
/// From this rate on, peers count as failing too.
const RATE_FAILING: f32 = 0.05;
/// The odds required to declare an outlier, per call seen so far, because more calls allow more
/// false positives.
const ODDS_PER_CALL: f32 = 200.0;
/// The minimum and maximum of these odds. At the maximum, a false positive occurs once in millions
/// of calls.
const ODDS: (f32, f32) = (3_000.0, 700_000.0);
/// The odds that keep a lowered weight low.
const ODDS_TO_STAY: f32 = 50.0;
/// This many calls of one class in a row mark an endpoint as broken.
const BROKEN: u32 = 3;

// An entry, from the lowest bit: the class of the call, whether the entry is used, whether its
// endpoint was broken then, and the endpoint's key.
const CLASS: u32 = 7;
const USED: u32 = 8;
const WAS_BROKEN: u32 = 16;
const KEY_SHIFT: u32 = 5;

/// The last calls to all endpoints of one service.
#[derive(Debug)]
pub(super) struct RecentCalls {
    count: AtomicU64,
    /// The mean time to a good response in microseconds; 0 before the first.
    latency: AtomicU32,
    entries: [AtomicU32; KEPT],
}

/// How an endpoint compares with its peers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Verdict {
    /// The endpoint is clearly worse than its peers, and gets this weight.
    Worse(f32),
    /// The peers fail too, and the endpoint is not clearly worse.
    Alike,
    /// The peers do not fail, but the endpoint has too few bad calls to decide.
    Open,
}

/// Calls to an endpoint's peers.
#[derive(Clone, Copy, Default)]
struct PeerCalls {
    calls: u32,
    bad: u32,
}

impl Default for RecentCalls {
    fn default() -> Self {
        Self {
            count: AtomicU64::new(0),
            latency: AtomicU32::new(0),
            entries: [const { AtomicU32::new(0) }; KEPT],
        }
    }
}

impl RecentCalls {
    /// Records the newest call in an endpoint's history.
    #[inline]
    pub(super) fn add(&self, key: u32, class: Class, history: &History) {
        let broken = if history.of(class).trailing_ones() >= BROKEN {
            WAS_BROKEN
        } else {
            0
        };
        let slot = self.count.fetch_add(1, Relaxed) as usize % KEPT;
        self.entries[slot].store(key << KEY_SHIFT | broken | USED | class as u32, Relaxed);
    }

    /// Records the time to a good response, in microseconds.
    #[inline]
    pub(super) fn answered(&self, took: u32) {
        self.latency
            .store(moving_mean(self.latency(), took.max(1)), Relaxed);
    }

    /// Returns the mean time to a good response in microseconds; 0 before the first.
    #[inline]
    pub(super) fn latency(&self) -> u32 {
        self.latency.load(Relaxed)
    }

    /// Compares the `bad` calls of a class at an endpoint with its `peers`. It is worse only with
    /// `bad_min` of them.
    pub(super) fn judge(
        &self,
        key: u32,
        class: Class,
        bad: u64,
        peers: u32,
        bad_min: u32,
        is_low: bool,
    ) -> Verdict {
        let is_own = |entry: u32| entry >> KEY_SHIFT == key & u32::MAX >> KEY_SHIFT;
        let is_left_out = self.broken_peers(is_own, class, peers);
        // The peers' calls in all, lately, and since each of the endpoint's last calls.
        let mut seen = PeerCalls::default();
        let mut lately = 0.0;
        let mut since = [PeerCalls::default(); u64::BITS as usize];
        let mut own_calls = 0;
        for entry in self.newest_first() {
            if is_own(entry) {
                if let Some(since) = since.get_mut(own_calls) {
                    *since = seen;
                }
                own_calls += 1;
            } else if !is_left_out[group(entry)] {
                seen = seen.with(entry, class);
                if seen.calls <= WINDOW {
                    lately = seen.rate();
                }
            }
        }
        since
            .iter_mut()
            .skip(own_calls)
            .for_each(|since| *since = seen);
        let rate = seen.rate().max(lately);
        let peer_rate = |age: u32| since[age as usize].cautious_rate().max(rate);
        let odds = (self.count.load(Relaxed) as f32 * ODDS_PER_CALL).clamp(ODDS.0, ODDS.1);
        // A small loss counts only for certain failures, and needs a margin for the error in the
        // peers' rate.
        let tests = [
            (0.5, 0.0, odds),
            (0.125, rate, if is_low { ODDS_TO_STAY } else { ODDS.1 }),
        ];
        let found = tests[..if class == Class::Failed { 2 } else { 1 }]
            .iter()
            .find_map(|(loss, margin, odds)| {
                let evidence = Evidence::of(bad, bad_min, *loss, |age| {
                    (peer_rate(age) + margin).min(1.0)
                });
                (evidence.strength >= odds.ln()).then_some(evidence)
            });
        let is_known = if class == Class::Failed {
            seen.calls > 0
        } else {
            seen.calls - seen.bad >= WINDOW
        };
        if let Some(evidence) = found.filter(|_| is_known) {
            Verdict::Worse(evidence.weight())
        } else if rate >= RATE_FAILING {
            Verdict::Alike
        } else {
            Verdict::Open
        }
    }

    /// Marks the peers that are broken, by [`group`]. They are left out of the baseline, or they
    /// would excuse each other. Unless they are a failing minority, the others must succeed,
    /// because chance spares a few where all are alike.
    fn broken_peers(&self, is_own: impl Fn(u32) -> bool, class: Class, peers: u32) -> [bool; 256] {
        let mut is_seen = [false; 256];
        let mut is_broken = [false; 256];
        let mut broken = 0;
        let mut rest = PeerCalls::default();
        for entry in self.newest_first().filter(|entry| !is_own(*entry)) {
            let is_newest = !std::mem::replace(&mut is_seen[group(entry)], true);
            if is_newest && entry & (WAS_BROKEN | CLASS) == WAS_BROKEN | class as u32 {
                is_broken[group(entry)] = true;
                broken += 1;
            } else if !is_broken[group(entry)] && rest.calls < WINDOW {
                rest = rest.with(entry, class);
            }
        }
        let is_minority = class == Class::Failed && broken * 2 <= peers.min(KEPT as u32 / 2);
        if is_minority || (rest.calls, rest.bad) == (WINDOW, 0) {
            is_broken
        } else {
            [false; 256]
        }
    }

    /// Reports whether the last calls to every endpoint failed.
    pub(super) fn fails_everywhere(&self) -> bool {
        let mut is_seen = [false; 256];
        let mut newest = self
            .newest_first()
            .filter(|entry| !std::mem::replace(&mut is_seen[group(*entry)], true));
        newest.all(|entry| entry & (WAS_BROKEN | CLASS) == WAS_BROKEN | Class::Failed as u32)
    }

    fn newest_first(&self) -> impl Iterator<Item = u32> {
        let newest = self.count.load(Relaxed) as usize;
        let entries =
            (1..=KEPT).map(move |age| self.entries[newest.wrapping_sub(age) % KEPT].load(Relaxed));
        entries.filter(|entry| entry & USED != 0)
    }
}

/// Returns the low byte of an entry's key, which tells the endpoints of all but very large services
/// apart.
fn group(entry: u32) -> usize {
    usize::from((entry >> KEY_SHIFT) as u8)
}

impl PeerCalls {
    /// Adds a call, unless it ended worse than `class`: then it does not show what the peer would
    /// have responded.
    fn with(self, entry: u32, class: Class) -> Self {
        let order = (entry & CLASS).cmp(&(class as u32));
        Self {
            calls: self.calls + u32::from(order.is_le()),
            bad: self.bad + u32::from(order.is_eq()),
        }
    }

    fn rate(self) -> f32 {
        self.bad as f32 / self.calls.max(1) as f32
    }

    /// Adds a fifth of a bad call, so that a few good calls do not prove that peers never fail.
    fn cautious_rate(self) -> f32 {
        ((self.bad as f32 + 0.2) / (self.calls as f32 + 1.0))
            .max(self.rate())
            .max(RATE_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls the endpoints in turn, and returns the number of bad calls of endpoint 0 until an
    /// endpoint is an outlier.
    fn until_outlier(
        endpoints: u32,
        calls: u32,
        mut is_bad: impl FnMut(u32, u32) -> bool,
    ) -> Option<u32> {
        let recent = RecentCalls::default();
        let mut histories = vec![History::default(); endpoints as usize];
        let mut bad = 0;
        for call in 0..calls {
            let key = call % endpoints;
            let history = &mut histories[key as usize];
            let is_bad = is_bad(key, call);
            let class = if is_bad { Class::Failed } else { Class::Good };
            history.push(class, 0);
            recent.add(key, class, history);
            bad += u32::from(is_bad && key == 0);
            if is_bad
                && matches!(
                    recent.judge(key, class, history.of(class), endpoints - 1, 3, false),
                    Verdict::Worse(_)
                )
            {
                return Some(bad);
            }
        }
        None
    }

    #[test]
    fn a_few_failures_that_peers_do_not_have_make_an_outlier() {
        for endpoints in [2, 3, 5, 50] {
            let after = |start: u32| {
                until_outlier(endpoints, 20_000, |key, call| key == 0 && call >= start)
            };
            let young = after(10).unwrap();
            let old = after(10_000).unwrap();
            assert!(
                (3..=4).contains(&young) && (4..=6).contains(&old),
                "{endpoints} endpoints: {young}, {old}"
            );
        }
    }

    #[test]
    fn two_broken_endpoints_do_not_excuse_each_other() {
        for endpoints in [3, 5] {
            let bad = until_outlier(endpoints, 2_000, |key, call| key < 2 && call >= 1_000);
            assert!(
                bad.is_some_and(|bad| bad <= 6),
                "{bad:?} of {endpoints} endpoints"
            );
        }
    }

    #[test]
    fn an_endpoint_that_always_fails_stands_out_among_peers_that_often_do() {
        let mut random = fastrand::Rng::with_seed(1);
        let bad = until_outlier(5, 2_000, |key, _| key == 0 || random.f32() < 0.2);
        assert!(bad.is_some_and(|bad| bad <= 30), "{bad:?}");
    }

    #[test]
    fn an_error_of_all_endpoints_makes_no_outlier() {
        for endpoints in [2, 3, 5, 50] {
            for rate in [0.003, 0.01, 0.05, 0.2, 0.5, 0.9, 1.0] {
                let mut random = fastrand::Rng::with_seed(1);
                let found = until_outlier(endpoints, 10_000, |_, call| {
                    call >= 500 && random.f32() < rate
                });
                assert_eq!(found, None, "{endpoints} endpoints that fail at {rate}");
            }
        }
    }
}
