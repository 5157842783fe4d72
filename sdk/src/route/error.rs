//! Why config entries cannot be followed.

use callboard_proto::config_entry::walk::{SHARES_MAX, WalkError};

/// Why config entries cannot be followed. Calls of the service use the previous rules.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RuleError {
    /// Redirects or splits form a cycle.
    #[error("{what} of {service} form a cycle")]
    Loop {
        /// Redirects or splits.
        what: &'static str,
        /// The service where it was found.
        service: String,
    },
    /// A subset is not defined.
    #[error("{service} has no subset {subset:?}")]
    NoSubset {
        /// The service.
        service: String,
        /// The subset.
        subset: String,
    },
    /// The filter of a subset cannot be used.
    #[error("invalid filter of subset {subset:?} of {service}: {reason}")]
    Filter {
        /// The service.
        service: String,
        /// The subset.
        subset: String,
        /// The cause.
        reason: String,
    },
    /// A pattern is invalid.
    #[error("invalid pattern {pattern:?}: {reason}")]
    Pattern {
        /// The pattern.
        pattern: String,
        /// The cause.
        reason: String,
    },
    /// A name or value is invalid.
    #[error("invalid {what}: {text:?}")]
    Malformed {
        /// What is expected.
        what: &'static str,
        /// The text.
        text: String,
    },
    /// A service is redirected to a place that this client does not follow.
    #[error("{service} is redirected to {place}, which this client does not support")]
    Elsewhere {
        /// The service.
        service: String,
        /// The target of the redirect.
        place: String,
    },
    /// A limit was reached.
    #[error("{service} has more than {max} {what}")]
    Bound {
        /// The service.
        service: String,
        /// The limited resource.
        what: &'static str,
        /// The limit.
        max: usize,
    },
}

impl RuleError {
    pub(super) fn malformed(what: &'static str, text: &str) -> Self {
        Self::Malformed {
            what,
            text: text.to_owned(),
        }
    }

    pub(super) fn too_many(what: &'static str, max: usize, service: &str) -> Self {
        Self::Bound {
            service: service.to_owned(),
            what,
            max,
        }
    }

    pub(super) fn of_walk(error: WalkError) -> Self {
        let cycle = |what, service| Self::Loop { what, service };
        match error {
            WalkError::SplitCycle(service) => cycle("splits", service),
            WalkError::RedirectCycle(service) => cycle("redirects", service),
            WalkError::TooManyShares(service) => Self::too_many("shares", SHARES_MAX, &service),
            WalkError::NoSubset { service, subset } => Self::NoSubset { service, subset },
            WalkError::Elsewhere { service, place } => Self::Elsewhere { service, place },
            other => Self::malformed("rule", &other.to_string()),
        }
    }
}
