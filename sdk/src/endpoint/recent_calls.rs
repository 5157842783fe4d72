//! How the last calls to a service ended, so that an endpoint can be judged beside its peers.
//!
//! A call is bad if it failed or was overdue. After a bad call, `stats` asks whether the endpoint's last calls are
//! explained by the rate at which its peers fail. The test is Page's CUSUM (1954): the likelihood of these calls if the
//! endpoint failed at half of the calls that its peers serve, over their likelihood if it were like its peers.

use std::sync::atomic::{AtomicU16, AtomicU32, AtomicU64, Ordering::Relaxed};

use super::response_times::moving_mean;

/// The number of calls that are kept.
const KEPT: usize = 256;
/// The size of a shorter window for the peers' failure rate, because a shared failure may have just begun.
const WINDOW: u32 = 8;
/// The minimum failure rate assumed for peers; the kept calls cannot distinguish it from zero.
const RATE_MIN: f32 = 0.01;
/// From this rate on, peers count as failing too.
const RATE_FAILING: f32 = 0.05;
/// The odds required to declare an outlier, per call seen so far, because more calls allow more false positives.
const ODDS_PER_CALL: f32 = 200.0;
/// The minimum and maximum of these odds. At the maximum, a false positive occurs once in millions of calls.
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
    /// The endpoint fails clearly more often than its peers.
    Outlier,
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
        let own = (key as u16) << KEY_SHIFT;
        let is_own = |entry: u16| (entry ^ own) >> KEY_SHIFT == 0;
        let is_left_out = self.broken_minority(is_own, peers);
        // The peers' calls in all, lately, and since each of the endpoint's last calls.
        let (mut seen, mut lately) = (PeerCalls::default(), 0.0);
        let (mut since, mut own_calls) = ([PeerCalls::default(); u64::BITS as usize], 0);
        for entry in self.newest_first() {
            if is_own(entry) {
                if let Some(since) = since.get_mut(own_calls) {
                    *since = seen;
                }
                own_calls += 1;
            } else if !is_left_out[group(entry)] {
                seen = PeerCalls { calls: seen.calls + 1, bad: seen.bad + u32::from(entry & BAD != 0) };
                if seen.calls <= WINDOW {
                    lately = seen.rate();
                }
            }
        }
        since.iter_mut().skip(own_calls).for_each(|since| *since = seen);
        let rate = seen.rate().max(lately);
        let evidence = history.evidence(bad_min, |age| since[age as usize].cautious_rate().max(rate));
        let odds = (self.count.load(Relaxed) as f32 * ODDS_PER_CALL).clamp(ODDS.0, ODDS.1);
        if seen.calls > 0 && evidence >= odds.ln() {
            Verdict::Outlier
        } else if rate >= RATE_FAILING {
            Verdict::Alike
        } else {
            Verdict::Open
        }
    }

    /// Marks the peers that are broken, by [`group`], if they are at most half of the peers. They are left out of the
    /// baseline, or two broken endpoints would excuse each other.
    fn broken_minority(&self, is_own: impl Fn(u16) -> bool, peers: u32) -> [bool; 256] {
        let (mut is_seen, mut is_broken, mut broken) = ([false; 256], [false; 256], 0);
        for entry in self.newest_first().filter(|entry| !is_own(*entry)) {
            if !std::mem::replace(&mut is_seen[group(entry)], true) && entry & WAS_BROKEN != 0 {
                is_broken[group(entry)] = true;
                broken += 1;
            }
        }
        if broken * 2 <= peers.min(KEPT as u32 / 2) { is_broken } else { [false; 256] }
    }

    fn newest_first(&self) -> impl Iterator<Item = u16> {
        let newest = self.count.load(Relaxed) as usize;
        let entries = (1..=KEPT).map(move |age| self.entries[newest.wrapping_sub(age) % KEPT].load(Relaxed));
        entries.filter(|entry| entry & USED != 0)
    }
}

/// Returns the low byte of an entry's key, which tells the endpoints of all but very large services apart.
fn group(entry: u16) -> usize {
    usize::from((entry >> KEY_SHIFT) as u8)
}

impl PeerCalls {
    fn rate(self) -> f32 {
        self.bad as f32 / self.calls.max(1) as f32
    }

    /// Adds a fifth of a bad call, so that a few good calls do not prove that peers never fail.
    fn cautious_rate(self) -> f32 {
        ((self.bad as f32 + 0.2) / (self.calls as f32 + 1.0)).max(self.rate()).max(RATE_MIN)
    }
}

impl History {
    /// Returns the history after one more call.
    pub(super) fn with(self, is_bad: bool) -> Self {
        Self(self.0 << 1 | u64::from(is_bad))
    }

    /// Returns the highest logarithm of the likelihood ratio among the last 1, 2, … calls that have `bad_min` bad ones.
    /// `peer_rate` has the peers' rate of bad calls beside the calls back to the given age.
    fn evidence(self, bad_min: u32, peer_rate: impl Fn(u32) -> f32) -> f32 {
        let (mut bad, mut best) = (0, 0.0f32);
        for age in (0..u64::BITS).filter(|age| self.0 >> age & 1 == 1) {
            bad += 1;
            if bad >= bad_min {
                let (for_bad, for_good) = ((0.5 + 0.5 / peer_rate(age)).ln(), 0.5f32.ln());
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
            let (young, old) = (after(10).unwrap(), after(10_000).unwrap());
            assert!((3..=4).contains(&young) && (4..=6).contains(&old), "{endpoints} endpoints: {young}, {old}");
        }
    }

    #[test]
    fn two_broken_endpoints_do_not_excuse_each_other() {
        for endpoints in [3, 5] {
            let bad = until_outlier(endpoints, 2_000, |key, call| key < 2 && call >= 1_000);
            assert!(bad.is_some_and(|bad| bad <= 6), "{bad:?} of {endpoints} endpoints");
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
                let found = until_outlier(endpoints, 10_000, |_, call| call >= 500 && random.f32() < rate);
                assert_eq!(found, None, "{endpoints} endpoints that fail at {rate}");
            }
        }
    }
}
