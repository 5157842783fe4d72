//! The last 64 calls to one endpoint, and the test whether chance explains the bad ones.
//!
//! The test is Page's CUSUM (1954): the likelihood of these calls if the endpoint lost a given part
//! of the calls that its peers serve, over their likelihood if it were like its peers.

use super::failure::Class;

/// How long a call says something about the present, in milliseconds.
const FRESH_FOR: u64 = 10_000;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct History {
    /// The three bits of each call's class, the newest call in the lowest bit of each word.
    classes: [u64; 3],
    /// A bit for each call since the last long pause, and when these become stale.
    fresh: u64,
    fresh_until: u64,
    /// The key and the time of the last good call that had a key.
    good_key: Option<(u16, u64)>,
    bad_keys: [u16; 4],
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
    pub(super) fn push(&mut self, class: Class, now: u64) {
        (0..3)
            .for_each(|bit| self.classes[bit] = self.classes[bit] << 1 | (class as u64 >> bit & 1));
        self.fresh = self.fresh(now) << 1 | 1;
        self.fresh_until = now + FRESH_FOR;
    }

    pub(crate) fn fresh(&self, now: u64) -> u64 {
        if now < self.fresh_until {
            self.fresh
        } else {
            0
        }
    }

    /// Returns a bit for each call of a class, the newest in the lowest one.
    pub(crate) fn of(&self, class: Class) -> u64 {
        let equal = |bit: usize| {
            if class as u8 >> bit & 1 == 1 {
                self.classes[bit]
            } else {
                !self.classes[bit]
            }
        };
        equal(0) & equal(1) & equal(2)
    }

    /// Notes the key of a call. Returns whether the key is at fault: it failed before, while other
    /// keys are served.
    pub(super) fn blames_key(&mut self, hash: u64, class: Class, now: u64) -> bool {
        let key = (hash % 65_521) as u16 + 1;
        if class == Class::Good {
            self.good_key = Some((key, now));
            return false;
        }
        self.good_key
            .take_if(|(good, at)| *good == key && class == Class::Failed || *at + FRESH_FOR < now);
        if self.bad_keys.contains(&key) {
            return self.good_key.is_some();
        }
        self.bad_keys.rotate_right(1);
        self.bad_keys[0] = key;
        false
    }
}

impl Evidence {
    /// Returns the strongest evidence of a `loss` among the last 1, 2, … calls that have `bad_min`
    /// of the `bad` ones. `peer_rate` has the peers' rate of bad calls beside the calls back to
    /// the given age.
    pub(crate) fn of(bad: u64, bad_min: u32, loss: f32, peer_rate: impl Fn(u32) -> f32) -> Self {
        let windows = (0..u64::BITS)
            .filter(|age| bad >> age & 1 == 1)
            .zip(1..)
            .filter(|(_, bad)| *bad >= bad_min);
        let evidence = windows.map(|(age, bad)| {
            let rate = peer_rate(age);
            let good = (age + 1 - bad) as f32;
            let strength = bad as f32 * (1.0 - loss + loss / rate).ln() + good * (1.0 - loss).ln();
            Self {
                strength,
                ratio: good / (age + 1) as f32 / (1.0 - rate),
            }
        });
        evidence.fold(Self::default(), |best, next| {
            if next.strength > best.strength {
                next
            } else {
                best
            }
        })
    }

    /// Returns the weight that follows: 0.43 for a loss of a tenth, 0.17 for a fifth, nearly 0 for
    /// half.
    pub(crate) fn weight(self) -> f32 {
        self.ratio.min(1.0).powi(8)
    }
}
