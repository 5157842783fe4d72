//! Whether more calls are bad than a reference allows, beyond chance.
//!
//! For example, the reference has 0.5 % of bad calls and the tolerance is 1 %. That allows
//! 1.3 × 0.5 % + 1 % = 1.65 %, or 3.3 of 200 calls. The *score* says how unlikely it is that chance
//! has made more of them bad.

/// The score from which a result is taken as a fact. Chance reaches it once in a million looks.
pub const CERTAIN: f64 = 11.0;
/// The score of a strong suspicion, which a single bad call does not reach.
pub const LIKELY: f64 = 5.0;
/// Calls may have this multiple of the reference's bad ones, because a fault does not hit all alike.
pub const MARGIN: f64 = 1.3;

/// Bad calls among calls.
#[derive(Debug, Clone, Copy, Default)]
pub struct Share {
    /// The bad ones.
    pub bad: f64,
    /// All.
    pub all: f64,
}

/// Calls beside what their reference allows. Comparisons of consecutive times add up.
#[derive(Debug, Clone, Copy, Default)]
pub struct Comparison {
    /// The judged calls.
    pub calls: Share,
    allowed: f64,
    /// What references of few calls add to the variance, in calls: those that each time has for
    /// itself, and one that all times share.
    own_variance: f64,
    shared_variance: f64,
}

impl Share {
    /// A call may begin in one summary and end badly in the next, so more can be bad than begin.
    #[must_use]
    pub fn new(bad: impl Into<f64>, all: impl Into<f64>) -> Self {
        // An empty sum is -0, which would be printed so.
        let bad = bad.into() + 0.0;
        let all = all.into().max(bad);
        Self { bad, all }
    }

    /// Adds other calls.
    pub fn add(&mut self, other: Self) {
        self.bad += other.bad;
        self.all += other.all;
    }

    /// Adds up the calls of several times.
    pub fn sum(all: impl Iterator<Item = Self>) -> Self {
        all.fold(Self::default(), |mut sum, calls| {
            sum.add(calls);
            sum
        })
    }

    /// The share of the bad calls, in 0..=1.
    #[must_use]
    pub fn rate(self) -> f64 {
        if self.bad > 0.0 {
            (self.bad / self.all).min(1.0)
        } else {
            0.0
        }
    }

    /// Its bad calls beyond the rate of `other`.
    #[must_use]
    pub fn excess(self, other: Self) -> f64 {
        self.bad - self.all * other.rate()
    }

    /// How certainly its rate is above that of `other`, without any margin.
    #[must_use]
    pub fn score_above(self, other: Self) -> f64 {
        if other.all <= 0.0 {
            return 0.0;
        }
        let comparison = Comparison::at_most(self, other.rate());
        comparison.known_from(other.all).score()
    }
}

impl Comparison {
    /// Compares with a plain limit for the share of bad calls.
    #[must_use]
    pub fn at_most(calls: Share, limit: f64) -> Self {
        Self {
            calls,
            allowed: calls.all * limit.min(1.0),
            ..Self::default()
        }
    }

    /// Compares with a reference that has this share of bad calls. `tolerance` is the share that
    /// may be bad in addition.
    #[must_use]
    pub fn new(calls: Share, reference: f64, tolerance: f64) -> Self {
        Self::at_most(calls, MARGIN * reference + tolerance)
    }

    /// Says that the limit was read from so many calls, which serve for other times too.
    #[must_use]
    pub fn known_from(mut self, reference_calls: f64) -> Self {
        self.shared_variance = 1.0 / reference_calls;
        self
    }

    /// Says that the limit was read from so many calls of the same time.
    #[must_use]
    pub fn paired_with(mut self, reference_calls: f64) -> Self {
        self.own_variance = self.calls.all.powi(2) / reference_calls;
        self
    }

    /// The share of the calls that may be bad.
    #[must_use]
    pub fn limit(&self) -> f64 {
        Share::new(self.allowed, self.calls.all).rate()
    }

    /// Adds the comparison of another time.
    pub fn add(&mut self, other: Self) {
        self.calls.add(other.calls);
        self.allowed += other.allowed;
        self.own_variance += other.own_variance;
        self.shared_variance = self.shared_variance.max(other.shared_variance);
    }

    /// Whether more calls are bad than allowed, which may be chance.
    #[must_use]
    pub fn is_exceeded(&self) -> bool {
        self.calls.rate() > self.limit()
    }

    /// The evidence against chance, and 0 within the limit: the logarithm of the likelihood ratio
    /// of two binomial distributions against one.
    #[must_use]
    pub fn score(&self) -> f64 {
        if !self.is_exceeded() {
            return 0.0;
        }
        let all = self.calls.all;
        let rate = self.calls.rate();
        let limit = self.limit();

        let variance = self.own_variance / all.powi(2) + self.shared_variance;
        if variance == 0.0 {
            return all * divergence(rate, limit);
        }
        let reference = 1.0 / variance;
        let common = (all * rate + reference * limit) / (all + reference);
        all * divergence(rate, common) + reference * divergence(limit, common)
    }
}

/// The evidence that one call gives, on average, for the share `seen` against `expected`.
fn divergence(seen: f64, expected: f64) -> f64 {
    let term = |seen: f64, expected: f64| {
        if seen > 0.0 {
            seen * (seen / expected).ln()
        } else {
            0.0
        }
    };
    term(seen, expected) + term(1.0 - seen, 1.0 - expected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::good_calls::TOLERANCE;

    /// A new version with 200 calls, beside an old one that fails 0.5 % of 3,800. Then a service
    /// with 240 calls, of which usually none is lost. The last number of each is beyond chance.
    #[test]
    fn typical_cases_have_their_scores() {
        let of_version = |bad: u32| {
            let comparison = Comparison::new(Share::new(bad, 200), 0.005, 0.01);
            comparison.paired_with(3800.0).score().round()
        };
        assert_eq!([3, 6, 9, 16].map(of_version), [0.0, 1.0, 3.0, 12.0]);

        let of_service = |bad: u32| Comparison::new(Share::new(bad, 240), 0.0, 0.01).score();
        assert_eq!(
            [2, 6, 14].map(|bad| of_service(bad).round()),
            [0.0, 2.0, 13.0]
        );
    }

    #[test]
    fn chance_is_not_certain_however_small_the_reference_is() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let rate = random.f64();
            let [calls, reference] = [random.u32(1..40), random.u32(1..40)].map(|all| {
                let bad = (0..all).filter(|_| random.f64() < rate).count();
                Share::new(bad as u32, all)
            });

            let comparison = Comparison::new(calls, reference.rate(), TOLERANCE);
            let score = comparison.paired_with(reference.all).score();
            assert!(score < CERTAIN, "{calls:?} beside {reference:?}");
        }
    }
}
