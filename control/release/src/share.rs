//! Bad calls among calls.

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Share {
    pub(crate) bad: f64,
    pub(crate) all: f64,
}

impl Share {
    pub(crate) fn add(&mut self, other: Self) {
        self.bad += other.bad;
        self.all += other.all;
    }

    pub(crate) fn rate(self) -> f64 {
        self.bad / self.all.max(1.0)
    }

    pub(crate) fn worse(self, other: Self) -> Self {
        if other.rate() > self.rate() {
            other
        } else {
            self
        }
    }

    /// Its bad calls beyond the rate of `other`.
    pub(crate) fn excess(self, other: Self) -> f64 {
        self.bad - self.all * other.rate()
    }

    /// How certainly its rate is above that of `other`: the logarithm of the likelihood ratio of
    /// two binomial distributions against one.
    pub(crate) fn score_above(self, other: Self) -> f64 {
        if self.rate() <= other.rate() {
            return 0.0;
        }
        let mut both = self;
        both.add(other);
        self.log_likelihood() + other.log_likelihood() - both.log_likelihood()
    }

    fn log_likelihood(self) -> f64 {
        let counts = [self.bad, self.all - self.bad]
            .into_iter()
            .filter(|count| *count > 0.0);
        counts.map(|count| count * (count / self.all).ln()).sum()
    }
}
