//! How the last calls to a service ended, so that an endpoint can be judged beside its peers.
//!
//! After a call that was not good, `stats` asks whether the endpoint's last calls of that class are
//! explained by the rate at which its peers have them. A call is *bad* here if it has the class in
//! question.
//!
//! The calls are kept in a ring buffer, one word each, so that recording one takes no lock:
//!
//! ```text
//! | key of the endpoint (27 bits) | was broken (1) | is used (1) | class (3) |
//! ```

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
/// The minimum of these odds.
const ODDS_MIN: f32 = 3_000.0;
/// The maximum of these odds, at which a false positive occurs once in millions of calls.
const ODDS_MAX: f32 = 700_000.0;
/// The odds that keep a lowered weight low.
const ODDS_TO_STAY: f32 = 50.0;
/// The shares of lost calls for which an endpoint is tested.
const LARGE_LOSS: f32 = 0.5;
const SMALL_LOSS: f32 = 0.125;
/// This many calls of one class in a row mark an endpoint as broken.
const BROKEN: u32 = 3;
/// An endpoint is popular with more than this many times the calls of its peers.
const POPULAR_MIN: f32 = 1.5;
/// The number of values of [`Entry::bucket`].
const BUCKETS: usize = 256;

/// The last calls to all endpoints of one service.
#[derive(Debug)]
pub(super) struct RecentCalls {
    count: AtomicU64,
    /// The `count` from which the ring buffer holds no call of the last stall.
    stall_kept_until: AtomicU64,
    /// The mean time to a good response; 0 before the first.
    latency_us: AtomicU32,
    entries: [AtomicU32; KEPT],
}

/// An endpoint that is compared with its peers after a bad call.
#[derive(Clone, Copy)]
pub(super) struct OutlierCandidate {
    pub(super) key: u32,
    /// The class of the bad call.
    pub(super) class: Class,
    /// The endpoint's last calls of that class, as [`History::of`] returns them.
    pub(super) bad_calls: u64,
    pub(super) has_lowered_weight: bool,
}

/// How an endpoint compares with its peers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum PeerComparison {
    /// The endpoint is clearly worse than its peers, and gets this weight.
    Outlier { weight: f32 },
    /// The peers fail too, and the endpoint is not clearly worse.
    PeersFailToo,
    /// The peers do not fail, but the endpoint has too few bad calls to decide.
    Inconclusive,
}

/// How the last [`Self::LEN`] calls to some endpoints ended. If there were fewer, the missing ones
/// count as good.
#[derive(Clone, Copy)]
pub(crate) struct LatestCalls {
    /// Those that failed, got no response, or got status 429.
    pub(crate) failed: u32,
}

impl LatestCalls {
    pub(crate) const LEN: u32 = 10;
}

/// One call in the ring buffer.
#[derive(Clone, Copy)]
struct Entry(u32);

/// Counts calls to an endpoint's peers.
#[derive(Clone, Copy, Default)]
struct PeerCalls {
    calls: u32,
    bad: u32,
}

/// The calls to the peers, with which an endpoint is compared.
struct Baseline {
    all: PeerCalls,
    /// The rate of bad calls among all calls or among the last [`WINDOW`], whichever is higher. It
    /// is 0 once the peers have recovered from a stall.
    rate: f32,
    /// The calls to the peers since each of the endpoint's last calls, newest first.
    since: [PeerCalls; u64::BITS as usize],
}

impl Default for RecentCalls {
    fn default() -> Self {
        Self {
            count: AtomicU64::new(0),
            stall_kept_until: AtomicU64::new(0),
            latency_us: AtomicU32::new(0),
            entries: [const { AtomicU32::new(0) }; KEPT],
        }
    }
}

impl RecentCalls {
    /// Records a call. It must already be in `history`, which is that of its endpoint.
    #[inline]
    pub(super) fn add(&self, key: u32, class: Class, history: &History) {
        let is_broken = history.of(class).trailing_ones() >= BROKEN;
        let entry = Entry::new(key, class, is_broken);

        let index = self.count.fetch_add(1, Relaxed) as usize % KEPT;
        self.entries[index].store(entry.0, Relaxed);
    }

    /// Records the time to a good response.
    #[inline]
    pub(super) fn answered(&self, took_us: u32) {
        let mean_us = moving_mean(self.latency_us(), took_us.max(1));
        self.latency_us.store(mean_us, Relaxed);
    }

    /// Returns the mean time to a good response; 0 before the first.
    #[inline]
    pub(super) fn latency_us(&self) -> u32 {
        self.latency_us.load(Relaxed)
    }

    /// Returns the latest calls to all endpoints but those with the `excluded` keys.
    pub(super) fn latest(&self, excluded: &[u32]) -> LatestCalls {
        let failed = self
            .newest_first()
            .filter(|entry| !excluded.iter().any(|key| entry.is_of(*key)))
            .take(LatestCalls::LEN as usize)
            .filter(|entry| entry.class() >= Class::Throttled as u32);
        LatestCalls {
            failed: failed.count() as u32,
        }
    }

    /// Reports whether the endpoint with this key has had clearly more calls than its peers on
    /// average, of which there are `peers`.
    pub(super) fn is_popular(&self, key: u32, peers: u32) -> bool {
        let all = self.newest_first().count();
        let own = self.newest_first().filter(|it| it.is_of(key)).count();
        own as f32 * peers as f32 > POPULAR_MIN * (all - own) as f32
    }

    /// Compares an endpoint with its peers, of which there are `peers`. An outlier needs at least
    /// `bad_min` bad calls.
    pub(super) fn compare(
        &self,
        candidate: OutlierCandidate,
        peers: u32,
        bad_min: u32,
    ) -> PeerComparison {
        let baseline = self.baseline(candidate, peers);

        let evidence = if candidate.class == Class::Failed {
            self.find_loss(candidate, &baseline, bad_min)
        } else {
            Self::find_doubtful_loss(candidate, &baseline, bad_min)
        };
        if let Some(evidence) = evidence {
            return PeerComparison::Outlier {
                weight: evidence.weight(),
            };
        }

        if baseline.rate >= RATE_FAILING {
            PeerComparison::PeersFailToo
        } else {
            PeerComparison::Inconclusive
        }
    }

    /// Tests whether the endpoint fails calls that its peers serve. Returns the evidence if chance
    /// does not explain it.
    fn find_loss(
        &self,
        candidate: OutlierCandidate,
        baseline: &Baseline,
        bad_min: u32,
    ) -> Option<Evidence> {
        if baseline.all.calls == 0 {
            return None;
        }

        let odds = (self.count.load(Relaxed) as f32 * ODDS_PER_CALL).clamp(ODDS_MIN, ODDS_MAX);
        let large = Evidence::of(candidate.bad_calls, bad_min, LARGE_LOSS, |age| {
            baseline.rate_since(age).min(1.0)
        });
        if large.strength >= odds.ln() {
            return Some(large);
        }

        // A small loss needs a margin for the error in the peers' rate.
        let margin = baseline.rate;
        let small = Evidence::of(candidate.bad_calls, bad_min, SMALL_LOSS, |age| {
            (baseline.rate_since(age) + margin).min(1.0)
        });
        let odds = if candidate.has_lowered_weight {
            ODDS_TO_STAY
        } else {
            ODDS_MAX
        };
        (small.strength >= odds.ln()).then_some(small)
    }

    /// Does the same for a class that may be the right response, such as that of 404.
    ///
    /// Healthy services give such responses all the time, so the test is stricter: it looks only
    /// for a large loss, and requires [`ODDS_MAX`] from the first call on.
    fn find_doubtful_loss(
        candidate: OutlierCandidate,
        baseline: &Baseline,
        bad_min: u32,
    ) -> Option<Evidence> {
        let better_responses = baseline.all.calls - baseline.all.bad;
        if better_responses < WINDOW {
            return None;
        }

        // The peers' rate comes from a small sample. Without a margin, peers that were lucky for a
        // while would make an ordinary endpoint an outlier.
        let margin = baseline.standard_error();
        let evidence = Evidence::of(candidate.bad_calls, bad_min, LARGE_LOSS, |age| {
            (baseline.rate_since(age) + margin).min(1.0)
        });
        (evidence.strength >= ODDS_MAX.ln()).then_some(evidence)
    }

    /// Computes the baseline for outlier detection: how often the recent calls to the other
    /// endpoints (the peers) were bad, that is, ended in `candidate.class`. `peers` is the number
    /// of those endpoints. Peers that are broken themselves may be left out.
    ///
    /// A burst of failures must not count against the candidate if it hit the peers too. So the
    /// peers' calls are also counted from each of the candidate's own calls until now. With `C` for
    /// a call to the candidate, and the others to peers:
    ///
    /// ```text
    /// newest first:  bad  C  good  good  C  good
    /// since[0]:      1 of 1 is bad
    /// since[1]:      1 of 3
    /// all:           1 of 4
    /// ```
    fn baseline(&self, candidate: OutlierCandidate, peers: u32) -> Baseline {
        let is_left_out = self.peers_to_leave_out(candidate, peers);

        let mut all = PeerCalls::default();
        // The rate over the newest `WINDOW` calls only, which shows a shared failure that has just
        // begun.
        let mut latest_rate = 0.0;
        // One element for each bit of `candidate.bad_calls`.
        let mut since = [PeerCalls::default(); u64::BITS as usize];
        let mut candidate_calls = 0;
        for entry in self.newest_first() {
            if entry.is_of(candidate.key) {
                if let Some(since_this_call) = since.get_mut(candidate_calls) {
                    *since_this_call = all;
                }
                candidate_calls += 1;
            } else if !is_left_out[entry.bucket()] {
                all.add(entry, candidate.class);
                if all.calls <= WINDOW {
                    latest_rate = all.rate();
                }
            }
        }

        // The candidate's own history may reach further back than the ring buffer. All calls that
        // were counted came after those older calls.
        for since_older_call in since.iter_mut().skip(candidate_calls) {
            *since_older_call = all;
        }

        // A stall that is over must not excuse an endpoint that fails after it. `since` still
        // excuses its calls during the stall.
        let holds_stall = self.count.load(Relaxed) < self.stall_kept_until.load(Relaxed);
        let has_recovered = holds_stall && all.calls >= WINDOW && latest_rate == 0.0;
        let rate = if has_recovered {
            0.0
        } else {
            all.rate().max(latest_rate)
        };
        Baseline { all, rate, since }
    }

    /// Returns which of the other endpoints (the peers) outlier detection leaves out when it judges
    /// `candidate`: either all broken peers, or none. A peer is *broken* if its last [`BROKEN`]
    /// calls all ended in `candidate.class`.
    ///
    /// If broken peers always counted, several broken endpoints would make each other look normal.
    /// If they never counted, a service that fails everywhere at some rate would be compared with
    /// the few endpoints that look healthy by chance, and the rest would be ejected. So they are
    /// left out in two cases:
    ///
    /// 1. The class is [`Class::Failed`], and at most half of the `peers` are broken. A service
    ///    with more peers than half of [`KEPT`] counts as having that many.
    /// 2. None of the newest [`WINDOW`] calls to the remaining peers ended in the class.
    ///
    /// The result is indexed by [`Entry::bucket`], the low byte of an endpoint's key.
    fn peers_to_leave_out(&self, candidate: OutlierCandidate, peers: u32) -> [bool; BUCKETS] {
        let class = candidate.class;

        let mut is_seen = [false; BUCKETS];
        let mut is_broken = [false; BUCKETS];
        let mut broken_peers = 0;
        let mut calls_to_remaining = PeerCalls::default();
        for entry in self.newest_first() {
            if entry.is_of(candidate.key) {
                continue;
            }

            // Only its newest call tells whether a peer is still broken.
            let bucket = entry.bucket();
            let is_newest = !is_seen[bucket];
            is_seen[bucket] = true;
            if is_newest && entry.was_broken_with(class) {
                is_broken[bucket] = true;
                broken_peers += 1;
            } else if !is_broken[bucket] && calls_to_remaining.calls < WINDOW {
                calls_to_remaining.add(entry, class);
            }
        }

        let is_failing_minority =
            class == Class::Failed && broken_peers * 2 <= peers.min(KEPT as u32 / 2);
        let remaining_do_better = calls_to_remaining.calls == WINDOW && calls_to_remaining.bad == 0;
        if is_failing_minority || remaining_do_better {
            is_broken
        } else {
            [false; BUCKETS]
        }
    }

    /// Looks for a *stall* after a call without a response: the last calls to every endpoint ended
    /// in its class. Returns whether there is one.
    pub(super) fn detect_stall(&self, class: Class) -> bool {
        let is_stall = self.is_broken_everywhere(class);
        if is_stall {
            let until = self.count.load(Relaxed) + KEPT as u64;
            self.stall_kept_until.store(until, Relaxed);
        }
        is_stall
    }

    fn is_broken_everywhere(&self, class: Class) -> bool {
        let mut is_seen = [false; BUCKETS];
        for entry in self.newest_first() {
            let is_newest = !is_seen[entry.bucket()];
            is_seen[entry.bucket()] = true;
            if is_newest && !entry.was_broken_with(class) {
                return false;
            }
        }
        true
    }

    fn newest_first(&self) -> impl Iterator<Item = Entry> {
        let count = self.count.load(Relaxed) as usize;
        (1..=KEPT)
            .map(move |age| Entry(self.entries[count.wrapping_sub(age) % KEPT].load(Relaxed)))
            .filter(|entry| entry.is_used())
    }
}

impl Entry {
    const CLASS_MASK: u32 = 0b111;
    const IS_USED: u32 = 1 << 3;
    const WAS_BROKEN: u32 = 1 << 4;
    const KEY_SHIFT: u32 = 5;

    #[inline]
    fn new(key: u32, class: Class, is_broken: bool) -> Self {
        let broken = if is_broken { Self::WAS_BROKEN } else { 0 };
        Self((key << Self::KEY_SHIFT) | broken | Self::IS_USED | class as u32)
    }

    fn is_used(self) -> bool {
        self.0 & Self::IS_USED != 0
    }

    /// Returns the class of the call, as a number.
    fn class(self) -> u32 {
        self.0 & Self::CLASS_MASK
    }

    /// Reports whether the call went to the endpoint with this key, as far as the entry holds it.
    fn is_of(self, key: u32) -> bool {
        let stored_bits = u32::MAX >> Self::KEY_SHIFT;
        self.0 >> Self::KEY_SHIFT == key & stored_bits
    }

    /// Reports whether the call was the last of at least [`BROKEN`] calls of a class in a row at
    /// its endpoint.
    fn was_broken_with(self, class: Class) -> bool {
        self.0 & Self::WAS_BROKEN != 0 && self.class() == class as u32
    }

    /// Returns the low byte of the key, which tells the endpoints of all but very large services
    /// apart.
    fn bucket(self) -> usize {
        usize::from((self.0 >> Self::KEY_SHIFT) as u8)
    }
}

impl Baseline {
    /// Returns the peers' rate of bad calls since the endpoint's call of the given age, or
    /// [`Self::rate`] if that is higher.
    fn rate_since(&self, age: u32) -> f32 {
        self.since[age as usize].cautious_rate().max(self.rate)
    }

    /// Returns the standard error of [`Self::rate`]. It is 0 if the peers have no bad calls.
    fn standard_error(&self) -> f32 {
        let calls = self.all.calls.max(1) as f32;
        (self.rate * (1.0 - self.rate) / calls).sqrt()
    }
}

impl PeerCalls {
    /// Adds a call, unless it ended worse than `class`: then it does not show what the peer would
    /// have responded.
    fn add(&mut self, entry: Entry, class: Class) {
        self.calls += u32::from(entry.class() <= class as u32);
        self.bad += u32::from(entry.class() == class as u32);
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

    /// [`until_outlier_of`] for calls that fail.
    fn until_outlier(
        endpoints: u32,
        calls: u32,
        is_bad: impl FnMut(u32, u32) -> bool,
    ) -> Option<u32> {
        until_outlier_of(Class::Failed, endpoints, calls, is_bad)
    }

    /// Calls the endpoints in turn, and returns the number of bad calls of endpoint 0 until an
    /// endpoint is an outlier.
    fn until_outlier_of(
        bad_class: Class,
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
            let class = if is_bad { bad_class } else { Class::Good };
            history.push(class, 0);
            recent.add(key, class, history);
            bad += u32::from(is_bad && key == 0);
            let candidate = OutlierCandidate {
                key,
                class,
                bad_calls: history.of(class),
                has_lowered_weight: false,
            };
            if is_bad
                && matches!(
                    recent.compare(candidate, endpoints - 1, 3),
                    PeerComparison::Outlier { .. }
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

    #[test]
    fn a_few_404s_that_peers_do_not_have_make_an_outlier() {
        for endpoints in [3, 5, 50] {
            for start in [20, 10_000] {
                let bad = until_outlier_of(Class::NotFound, endpoints, 20_000, |key, call| {
                    key == 0 && call >= start
                });
                assert!(
                    bad.is_some_and(|bad| (4..=6).contains(&bad)),
                    "{bad:?} of {endpoints} endpoints, from call {start}"
                );
            }
        }
    }

    #[test]
    fn a_status_of_all_endpoints_seldom_makes_an_outlier() {
        for endpoints in [2, 5] {
            let finds_outlier = |seed: &u64| {
                let mut random = fastrand::Rng::with_seed(*seed);
                let is_bad = |_, _| random.f32() < 0.05;
                until_outlier_of(Class::NotFound, endpoints, 4_000, is_bad).is_some()
            };

            let callers = (0..500).filter(finds_outlier).count();
            assert!(callers <= 4, "{callers} of 500, at {endpoints} endpoints");
        }
    }
}
