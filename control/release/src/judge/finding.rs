//! What the tests of a version return.

use crate::release::Cause;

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

/// The result of a test that suspects the new version.
pub(super) struct Finding {
    pub(super) strength: Strength,
    pub(super) fault: Fault,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Strength {
    /// It holds a step up only for a while.
    Weak,
    /// The version is slow, but not warm yet.
    Cold,
    Strong,
    Certain,
}

/// With which calls of the old version the new one is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Against {
    SameTime,
    /// Those of the step before, since it gets none at 100 %.
    Earlier,
}
