//! The last 64 calls to one endpoint, and the test whether chance explains the bad ones.
//!
//! A set of calls is a `u64` with one bit for each call, the newest call in the lowest bit. A shift
//! makes all calls one older, and `trailing_ones` counts how many of the newest ones are in the
//! set. The [`Class`] of a call has three bits, so the history is three such words, one for each
//! bit of the class. Each column is one call:
//!
//! ```text
//!                   oldest  ←───────────────────  newest
//! call              Good   Failed  NotFound  Failed  Failed
//! class as number    0       7        1        7       7
//! class_bits[2]      0       1        0        1       1
//! class_bits[1]      0       1        0        1       1
//! class_bits[0]      0       1        1        1       1
//!
//! of(Failed)         0       1        0        1       1     =  [2] &  [1] & [0]
//! of(NotFound)       0       0        1        0       0     = ![2] & ![1] & [0]
//! ```
//!
//! The test is Page's CUSUM (1954): the likelihood of these calls if the endpoint lost a given part
//! of the calls that its peers serve, over their likelihood if it were like its peers.

use super::clients::Clients;
use super::failure::Class;

/// How long a call says something about the present.
const FRESH_FOR_MS: u64 = 10_000;
/// The largest prime that fits into 16 bits.
const FINGERPRINT_MODULUS: u64 = 65_521;

/// The classes of the last 64 calls to one endpoint, and the keys and clients of a few of them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct History {
    /// Word `n` holds bit `n` of each call's class.
    class_bits: [u64; 3],
    /// The set of calls since the last long pause.
    fresh: u64,
    /// When the fresh calls become stale, unless another call ends first.
    fresh_until_ms: u64,
    /// The last good call that had a key.
    last_good: Option<GoodCall>,
    /// The fingerprints of the last keys with a bad call, newest first; 0 in an unused entry.
    bad_keys: [u16; 4],
    pub(super) clients: Clients,
}

#[derive(Clone, Copy, Debug)]
struct GoodCall {
    key: u16,
    at_ms: u64,
}

/// How much worse than its peers an endpoint is.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Evidence {
    /// The logarithm of the likelihood ratio.
    pub(crate) strength: f32,
    /// Its share of good calls over that of the peers.
    pub(crate) ratio: f32,
}

impl History {
    /// Records a call. The oldest of the 64 is forgotten.
    pub(super) fn push(&mut self, class: Class, now_ms: u64) {
        for (position, word) in self.class_bits.iter_mut().enumerate() {
            let bit = (class as u64 >> position) & 1;
            *word = (*word << 1) | bit;
        }

        // After a long pause, the earlier calls say nothing about the present.
        let still_fresh = self.fresh(now_ms);
        self.fresh = (still_fresh << 1) | 1;
        self.fresh_until_ms = now_ms + FRESH_FOR_MS;
    }

    /// Returns the set of calls since the last long pause. It is empty during such a pause.
    pub(crate) fn fresh(&self, now_ms: u64) -> u64 {
        if now_ms < self.fresh_until_ms {
            self.fresh
        } else {
            0
        }
    }

    /// Returns the set of calls of a class: one bit for each call, the newest in the lowest bit.
    pub(crate) fn of(&self, class: Class) -> u64 {
        // Start with all calls, and keep those that agree with the class in each of its bits.
        let mut calls = u64::MAX;
        for (position, word) in self.class_bits.iter().enumerate() {
            let is_set_in_class = (class as u8 >> position) & 1 == 1;
            calls &= if is_set_in_class { *word } else { !*word };
        }
        calls
    }

    /// Notes the key of a call. Returns whether the key is at fault and not the endpoint: the key
    /// failed before, while the endpoint serves other keys.
    pub(super) fn blames_key(&mut self, key_hash: u64, class: Class, now_ms: u64) -> bool {
        let key = fingerprint(key_hash);
        if class == Class::Good {
            self.last_good = Some(GoodCall { key, at_ms: now_ms });
            return false;
        }

        // A good call shows that the endpoint works only while the call is recent, and only until
        // the same key fails.
        if let Some(good) = self.last_good {
            let has_failed_since = good.key == key && class == Class::Failed;
            let is_stale = good.at_ms + FRESH_FOR_MS < now_ms;
            if has_failed_since || is_stale {
                self.last_good = None;
            }
        }

        if self.bad_keys.contains(&key) {
            return self.last_good.is_some();
        }

        // The first bad call of a key always counts against the endpoint.
        self.bad_keys.rotate_right(1);
        self.bad_keys[0] = key;
        false
    }
}

/// Shortens the hash of a key to 16 bits. The result is never 0, which marks an unused entry.
fn fingerprint(key_hash: u64) -> u16 {
    (key_hash % FINGERPRINT_MODULUS) as u16 + 1
}

impl Evidence {
    /// Returns the strongest evidence that an endpoint loses the share `loss` of the calls that its
    /// peers serve.
    ///
    /// `bad_calls` is a set of calls, as [`History::of`] returns it. It is unknown when the loss
    /// began, so the test tries each window of the last 1, 2, … calls that has at least `bad_min`
    /// bad ones. `peer_rate(age)` is the peers' rate of bad calls in the window that reaches back
    /// to the call of that age; the newest call has age 0.
    pub(crate) fn of(
        bad_calls: u64,
        bad_min: u32,
        loss: f32,
        peer_rate: impl Fn(u32) -> f32,
    ) -> Self {
        let mut strongest = Self::default();
        let mut bad = 0;
        for age in 0..u64::BITS {
            // A good call only weakens the evidence, so each window begins with a bad call.
            let is_bad = (bad_calls >> age) & 1 == 1;
            if !is_bad {
                continue;
            }
            bad += 1;
            if bad < bad_min {
                continue;
            }

            let evidence = Self::of_window(age + 1, bad, loss, peer_rate(age));
            if evidence.strength > strongest.strength {
                strongest = evidence;
            }
        }
        strongest
    }

    /// Returns the evidence of one window of `calls`, of which `bad` were bad.
    fn of_window(calls: u32, bad: u32, loss: f32, peer_rate: f32) -> Self {
        // How many times as likely a bad call and a good call are with the loss as without it.
        let bad_call_odds = 1.0 - loss + loss / peer_rate;
        let good_call_odds = 1.0 - loss;

        let good = (calls - bad) as f32;
        Self {
            strength: bad as f32 * bad_call_odds.ln() + good * good_call_odds.ln(),
            ratio: good / calls as f32 / (1.0 - peer_rate),
        }
    }

    /// Returns the weight that follows: 0.43 for a loss of a tenth, 0.17 for a fifth, nearly 0 for
    /// half.
    pub(crate) fn weight(self) -> f32 {
        self.ratio.min(1.0).powi(8)
    }
}
