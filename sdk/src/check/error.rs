//! Why a probe received no response, as the text of its output.

use std::{fmt, io};

use crate::error::chain_with;

/// Why a probe received no response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProbeError(pub(crate) String);

impl fmt::Display for ProbeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl ProbeError {
    pub(crate) fn new(text: impl Into<String>) -> ProbeError {
        ProbeError(text.into())
    }
}

/// Formats an I/O error as a lower-case phrase, without the system's error number.
pub(crate) fn describe_io(error: &io::Error) -> String {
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
