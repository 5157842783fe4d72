//! Why a call to a service failed: every attempt, and the state of the catalog at that moment.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::cause::{Cause, chain};
use crate::endpoint::Endpoint;

/// The stage at which a call, or one attempt of it, failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// No endpoint was available. Nothing was sent.
    NoEndpoint,
    /// No connection could be opened. Nothing was sent.
    Connect,
    /// The connection broke before the response headers arrived. The server may have processed the
    /// request.
    Broken,
    /// The response headers did not arrive in time. The server may have processed the request.
    Timeout,
    /// The request cannot be sent as it is, or its own body failed.
    Request,
    /// The deadline of the call passed. A server may have processed the request if an attempt is
    /// listed.
    Deadline,
    /// A limit on concurrent work was reached: the limit of the service, or the bounds of all
    /// remaining endpoints. Nothing was sent.
    Overloaded,
    /// The server responded, and the response allows a retry. Appears only in the list of attempts.
    Status,
}

impl Reason {
    /// All reasons, in the order of their discriminants.
    pub const ALL: [Reason; 8] = [
        Reason::NoEndpoint,
        Reason::Connect,
        Reason::Broken,
        Reason::Timeout,
        Reason::Request,
        Reason::Deadline,
        Reason::Overloaded,
        Reason::Status,
    ];

    /// Returns the reason as a constant word, for metrics and headers.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::NoEndpoint => "no_endpoint",
            Reason::Connect => "connect",
            Reason::Broken => "broken",
            Reason::Timeout => "timeout",
            Reason::Request => "request",
            Reason::Deadline => "deadline",
            Reason::Overloaded => "overloaded",
            Reason::Status => "status",
        }
    }

    /// Returns whether an attempt that ended for this reason sent nothing.
    #[must_use]
    pub fn is_unsent(self) -> bool {
        matches!(
            self,
            Reason::NoEndpoint | Reason::Connect | Reason::Overloaded
        )
    }
}

/// One failed attempt of a call.
#[derive(Debug)]
#[non_exhaustive]
pub struct Attempt {
    /// The ID of the instance.
    pub instance: String,
    /// Its `host:port`.
    pub authority: String,
    /// The stage at which the attempt failed.
    pub reason: Reason,
    /// The cause.
    pub cause: Cause,
    /// When the attempt began, relative to the start of the call.
    pub begun: Duration,
    /// How long the attempt took.
    pub took: Duration,
}

impl Attempt {
    /// Builds the record of an attempt that took no time.
    #[must_use]
    pub fn new(endpoint: &Endpoint, reason: Reason, cause: Cause) -> Self {
        Self {
            instance: endpoint.id().to_owned(),
            authority: endpoint.authority().to_owned(),
            reason,
            cause,
            begun: Duration::ZERO,
            took: Duration::ZERO,
        }
    }
}

/// A failed call.
#[derive(Debug)]
#[non_exhaustive]
pub struct CallError {
    /// The stage at which the last attempt failed.
    pub reason: Reason,
    /// The service.
    pub service: Arc<str>,
    /// The load-balancing policy.
    pub policy: &'static str,
    /// Number of endpoints that the registry lists.
    pub known: usize,
    /// How many of them are passing or warning, with a weight above zero.
    pub healthy: usize,
    /// How many of the healthy endpoints this process has ejected.
    pub aside: usize,
    /// The registry's index of the snapshot; 0 before the first response.
    pub index: u64,
    /// Time since the registry last confirmed the snapshot.
    pub age: Duration,
    /// Every attempt, in order.
    pub attempts: Vec<Attempt>,
    /// Whether the retry budget refused another attempt.
    pub budget_spent: bool,
    /// Time left until the deadline; none without a deadline.
    pub deadline_left: Option<Duration>,
    /// Further detail: why there is no endpoint, which limit was reached, or which header is
    /// malformed.
    pub cause: Option<Cause>,
}

impl CallError {
    /// Returns whether the same call may succeed later. A request that cannot be sent never will.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.reason != Reason::Request
    }

    /// Returns whether no byte of the request reached a server, so that even a request that is not
    /// idempotent may be sent again.
    #[must_use]
    pub fn is_unsent(&self) -> bool {
        // A deadline that expires between two attempts interrupts no request that was sent.
        let may_be_unsent =
            self.reason.is_unsent() || matches!(self.reason, Reason::Request | Reason::Deadline);
        may_be_unsent
            && self
                .attempts
                .iter()
                .all(|attempt| attempt.reason.is_unsent())
    }
}

impl fmt::Display for CallError {
    /// Writes one line: the reason, the state of the catalog, every attempt, and what was left of
    /// the deadline and the retry budget.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.reason {
            Reason::NoEndpoint => "no endpoint available",
            Reason::Connect => "no connection",
            Reason::Broken => "connection broke",
            Reason::Timeout => "no response in time",
            Reason::Request => "the request cannot be sent",
            Reason::Deadline => "deadline exceeded",
            Reason::Overloaded => "overloaded",
            Reason::Status => "refused by the server",
        };

        write!(
            f,
            "calling {}: {what}; {} endpoints known, {} healthy, {} ejected (policy {}, ",
            self.service, self.known, self.healthy, self.aside, self.policy
        )?;
        // Before the registry's first response the index is 0, but a fallback may list endpoints.
        if self.index == 0 && self.known == 0 {
            f.write_str("no snapshot)")?;
        } else {
            write!(
                f,
                "snapshot at index {}, confirmed {:.1?} ago)",
                self.index, self.age
            )?;
        }

        // The causes are part of the text, because `source` could return only one of them.
        for (position, attempt) in self.attempts.iter().enumerate() {
            write!(
                f,
                "; attempt {} to {} at {} (began after {:.1?}, took {:.1?}): {}",
                position + 1,
                attempt.instance,
                attempt.authority,
                attempt.begun,
                attempt.took,
                chain(&*attempt.cause)
            )?;
        }
        if let Some(cause) = &self.cause {
            write!(f, "; {}", chain(&**cause))?;
        }

        match self.deadline_left {
            Some(Duration::ZERO) => f.write_str("; no time left")?,
            Some(left) => write!(f, "; {left:.1?} left")?,
            None => {}
        }
        if self.budget_spent {
            f.write_str("; no further attempt: retry budget exhausted")?;
        }
        Ok(())
    }
}

impl std::error::Error for CallError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        // The text already contains the cause of every attempt.
        None
    }
}
