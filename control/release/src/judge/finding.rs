//! What the tests of a version return.

use crate::release::Cause;

/// Chance reaches this score in about one of 100,000 looks.
pub(crate) const CERTAIN: f64 = 9.0;
/// From this score on, a suspicion is a strong one.
pub(crate) const LIKELY: f64 = 4.0;
/// From this score on, a step waits for more calls.
pub(super) const SUSPICIOUS: f64 = 2.0;

/// What the evidence says about the new version.
#[derive(Debug, PartialEq)]
pub(crate) enum Judgment {
    /// Nothing speaks against it.
    Sound,
    /// The step must wait for this.
    Doubt(String),
    /// It may be worse. The step must wait for these calls, unless it is too small to get them.
    Suspected(String),
    /// At 100 % it is worse than the old version was before. A fault that would hit both versions
    /// looks the same.
    WorseThanBefore(Fault),
    Worse(Fault),
}

#[derive(Debug, PartialEq)]
pub(crate) struct Fault {
    pub(crate) cause: Cause,
    /// What the new version does, with the numbers: `is slower (…)`.
    pub(crate) text: String,
    /// The routes whose change explains it, and may be intended.
    pub(crate) changed: Vec<String>,
}

impl Fault {
    pub(crate) fn new(cause: Cause, text: String) -> Self {
        Self {
            cause,
            text,
            changed: Vec::new(),
        }
    }
}

/// The result of a test that has a score of at least [`SUSPICIOUS`].
pub(super) struct Finding {
    pub(super) score: f64,
    pub(super) fault: Fault,
}

/// With which calls of the old version the new one is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Against {
    SameTime,
    /// Those of the earlier steps, since it gets none at 100 %.
    Earlier,
}
