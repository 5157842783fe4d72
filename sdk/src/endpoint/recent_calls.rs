//! How the last calls to a service ended, so that an endpoint can be judged beside its peers.
//!
//! A call is bad if it failed or was overdue. After a bad call, `stats` asks whether the endpoint's last calls are
//! explained by the rate at which its peers fail. The test is Page's CUSUM (1954): the likelihood of these calls if the
//! endpoint failed at half of the calls that its peers answer, over their likelihood if it were like its peers.

use std::sync::atomic::{AtomicU16, AtomicU32, AtomicU64, Ordering::Relaxed};

use super::response_times::moving_mean;

/// The number of calls that are kept.
const KEPT: usize = 256;
/// The peers' rate is also taken from only so many of their last calls, because a common error may just have begun.
const WINDOWS: [u32; 2] = [8, 32];
/// Peers are taken to fail at least at this rate, which the kept calls cannot tell from none.
const RATE_MIN: f32 = 0.01;
/// From this rate on, peers count as failing too.
const RATE_FAILING: f32 = 0.05;
/// The odds against chance that make an outlier, for each call seen so far: more calls give chance more occasions.
const ODDS_PER_CALL: f32 = 200.0;
/// The least and the greatest of these odds. At the greatest, chance makes an outlier once in millions of calls.
const ODDS: (f32, f32) = (3_000.0, 700_000.0);
/// The last calls of an endpoint that is broken beyond doubt: three bad ones.
const BROKEN: u64 = 0b111;

// An entry, from the lowest bit: whether it is used, whether the call was bad, whether its endpoint was broken then, and
// the low bits of the endpoint's key.
const USED: u16 = 1;
const BAD: u16 = 2;
const WAS_BROKEN: u16 = 4;
const KEY_SHIFT: u32 = 3;

/// The last calls to all endpoints of one service.
#[derive(Debug)]
pub(super) struct RecentCalls {
    count: AtomicU64,
    /// The mean time to a good response in microseconds; 0 before the first.
    latency: AtomicU32,
    entries: [AtomicU16; KEPT],
}

/// The last 64 calls to one endpoint, the newest in the lowest bit; a bad one is 1.
#[derive(Clone, Copy, Debug)]
pub(super) struct History(pub(super) u64);

/// How an endpoint compares with its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It fails clearly more often than they do.
    Outlier,
    /// They fail too, and it is not clearly worse.
    Alike,
    /// They do not fail, but its own bad calls are too few to tell.
    Open,
}

#[derive(Clone, Copy, Default)]
struct PeerCalls {
    calls: u32,
    bad: u32,
    /// The highest rate of bad calls in one of the `WINDOWS`.
    recent_rate: f32,
}

impl Default for RecentCalls {
    fn default() -> Self {
        Self { count: AtomicU64::new(0), latency: AtomicU32::new(0), entries: [const { AtomicU16::new(0) }; KEPT] }
    }
}

impl RecentCalls {
    /// Records the newest call in an endpoint's history.
    #[inline]
    pub(super) fn add(&self, key: u32, history: History) {
        let bad = if history.0 & 1 == 1 { BAD } else { 0 };
        let broken = if history.0 & BROKEN == BROKEN { WAS_BROKEN } else { 0 };
        let slot = self.count.fetch_add(1, Relaxed) as usize % KEPT;
        self.entries[slot].store((key as u16) << KEY_SHIFT | broken | bad | USED, Relaxed);
    }

    /// Records the time to a good response, in microseconds.
    #[inline]
    pub(super) fn answered(&self, took: u32) {
        self.latency.store(moving_mean(self.latency(), took.max(1)), Relaxed);
    }

    /// Returns the mean time to a good response in microseconds; 0 before the first.
    #[inline]
    pub(super) fn latency(&self) -> u32 {
        self.latency.load(Relaxed)
    }

    /// Compares an endpoint with the `peers` other endpoints. An outlier has at least `bad_min` bad calls.
    pub(super) fn judge(&self, key: u32, history: History, peers: u32, bad_min: u32) -> Verdict {
        let seen = self.peer_calls(key, peers);
        // The quarter of a call keeps a few good calls from proving that peers never fail.
        let rate = ((seen.bad as f32 + 0.25) / (seen.calls as f32 + 1.0)).max(seen.recent_rate).max(RATE_MIN);
        let odds = (self.count.load(Relaxed) as f32 * ODDS_PER_CALL).clamp(ODDS.0, ODDS.1);
        if seen.calls > 0 && history.evidence(rate, bad_min) >= odds.ln() {
            Verdict::Outlier
        } else if seen.rate().max(seen.recent_rate) >= RATE_FAILING {
            Verdict::Alike
        } else {
            Verdict::Open
        }
    }

    /// Counts the calls to other endpoints. Broken ones are left out while they are at most half of the peers, so that
    /// two broken endpoints do not excuse each other.
    fn peer_calls(&self, key: u32, peers: u32) -> PeerCalls {
        let (own, newest) = ((key as u16) << KEY_SHIFT, self.count.load(Relaxed) as usize);
        // By the low byte of the key, as of the endpoint's newest call.
        let mut is_broken = [None; 256];
        let (mut all, mut sound, mut broken) = (PeerCalls::default(), PeerCalls::default(), 0);
        for age in 1..=KEPT {
            let entry = self.entries[newest.wrapping_sub(age) % KEPT].load(Relaxed);
            if entry & USED == 0 || (entry ^ own) >> KEY_SHIFT == 0 {
                continue;
            }
            let is_broken = is_broken[usize::from((entry >> KEY_SHIFT) as u8)].get_or_insert_with(|| {
                broken += u32::from(entry & WAS_BROKEN != 0);
                entry & WAS_BROKEN != 0
            });
            all.add(entry & BAD != 0);
            if !*is_broken {
                sound.add(entry & BAD != 0);
            }
        }
        if broken * 2 <= peers.min(KEPT as u32 / 2) { sound } else { all }
    }
}

impl PeerCalls {
    fn add(&mut self, is_bad: bool) {
        self.calls += 1;
        self.bad += u32::from(is_bad);
        if WINDOWS.contains(&self.calls) {
            self.recent_rate = self.recent_rate.max(self.rate());
        }
    }

    fn rate(&self) -> f32 {
        self.bad as f32 / self.calls.max(1) as f32
    }
}

impl History {
    /// Returns the history after one more call.
    pub(super) fn with(self, is_bad: bool) -> Self {
        Self(self.0 << 1 | u64::from(is_bad))
    }

    /// Returns the highest logarithm of the likelihood ratio among the last 1, 2, … calls that have `bad_min` bad ones.
    fn evidence(self, peer_rate: f32, bad_min: u32) -> f32 {
        let (for_bad, for_good) = (((1.0 + peer_rate) / 2.0 / peer_rate).ln(), 0.5f32.ln());
        let (mut bad, mut best) = (0, 0.0f32);
        for age in (0..u64::BITS).filter(|age| self.0 >> age & 1 == 1) {
            bad += 1;
            if bad >= bad_min {
                best = best.max(bad as f32 * for_bad + (age + 1 - bad) as f32 * for_good);
            }
        }
        best
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls the endpoints in turn, and returns the number of bad calls of endpoint 0 until an endpoint is an outlier.
    fn until_outlier(endpoints: u32, calls: u32, mut is_bad: impl FnMut(u32, u32) -> bool) -> Option<u32> {
        let (recent, mut histories, mut bad) = (RecentCalls::default(), vec![History(0); endpoints as usize], 0);
        for call in 0..calls {
            let key = call % endpoints;
            let (history, is_bad) = (&mut histories[key as usize], is_bad(key, call));
            *history = history.with(is_bad);
            recent.add(key, *history);
            bad += u32::from(is_bad && key == 0);
            if is_bad && recent.judge(key, *history, endpoints - 1, 3) == Verdict::Outlier {
                return Some(bad);
            }
        }
        None
    }

    #[test]
    fn a_few_failures_that_peers_do_not_have_make_an_outlier() {
        for endpoints in [2, 3, 5, 50] {
            let after = |start: u32| until_outlier(endpoints, 20_000, |key, call| key == 0 && call >= start);
            assert!(after(10) == Some(3) && after(10_000) == Some(4), "{endpoints} endpoints");
        }
    }

    #[test]
    fn two_broken_endpoints_do_not_excuse_each_other() {
        for endpoints in [3, 5] {
            let bad = until_outlier(endpoints, 2_000, |key, call| key < 2 && call >= 1_000);
            assert!(bad.is_some_and(|bad| bad <= 4), "{bad:?} of {endpoints} endpoints");
        }
    }

    #[test]
    fn an_endpoint_that_always_fails_stands_out_among_peers_that_often_do() {
        let mut random = fastrand::Rng::with_seed(1);
        let bad = until_outlier(5, 2_000, |key, _| key == 0 || random.f32() < 0.2);
        assert!(bad.is_some_and(|bad| bad <= 20), "{bad:?}");
    }

    #[test]
    fn an_error_of_all_endpoints_makes_no_outlier() {
        for endpoints in [2, 3, 5, 50] {
            for rate in [0.003, 0.01, 0.05, 0.2, 0.5, 0.9, 1.0] {
                let mut random = fastrand::Rng::with_seed(1);
                let found = until_outlier(endpoints, 10_000, |_, call| call >= 500 && random.f32() < rate);
                assert_eq!(found, None, "{endpoints} endpoints that fail at {rate}");
            }
        }
    }
}
