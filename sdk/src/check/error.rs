//! Why a probe received no response: a text for its output, and a cause for programs.

use std::{fmt, io};

use callboard_proto::condition::Cause;

use crate::error::chain_with;
use crate::net::cause_of_connect_error;

/// Why a probe received no response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProbeError {
    pub(crate) text: String,
    pub(crate) cause: Cause,
}

impl fmt::Display for ProbeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl ProbeError {
    /// An error of which only the text tells more.
    pub(crate) fn new(text: impl Into<String>) -> ProbeError {
        ProbeError {
            text: text.into(),
            cause: Cause::Other,
        }
    }

    /// The probe's own time is over. A server that reports a timeout has responded, and is no such case.
    pub(crate) fn timed_out(text: impl Into<String>) -> ProbeError {
        ProbeError {
            text: text.into(),
            cause: Cause::TimedOut,
        }
    }

    /// The error of opening a connection.
    pub(crate) fn of_connect(error: &io::Error) -> ProbeError {
        ProbeError {
            text: describe_io(error),
            cause: cause_of_connect_error(error),
        }
    }

    /// Joins the errors at several addresses. It is a timeout only if all are, and a refusal if any
    /// is: the other addresses of a name often have no route.
    pub(crate) fn of_all(errors: &[ProbeError]) -> ProbeError {
        let texts: Vec<&str> = errors.iter().map(|error| &*error.text).collect();
        let cause = if errors.iter().all(|error| error.cause == Cause::TimedOut) {
            Cause::TimedOut
        } else if errors.iter().any(|it| it.cause == Cause::NotListening) {
            Cause::NotListening
        } else {
            Cause::Other
        };
        ProbeError {
            text: texts.join("; "),
            cause,
        }
    }

    /// Puts the action that has failed before the text.
    pub(crate) fn during(self, action: impl fmt::Display) -> ProbeError {
        ProbeError {
            text: format!("{action}: {}", self.text),
            ..self
        }
    }
}

/// Formats an I/O error as a lower-case phrase, without the system's error number.
#[must_use]
pub fn describe_io(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error ").next().unwrap_or_default();
    let mut chars = text.chars();
    chars
        .next()
        .map(|first| first.to_ascii_lowercase())
        .into_iter()
        .chain(chars)
        .collect()
}

/// Formats an error with its causes, which many libraries omit from their own text.
pub(crate) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    chain_with(error, |cause| match cause.downcast_ref() {
        Some(io_error) => describe_io(io_error),
        None => cause.to_string(),
    })
}
