//! Why a probe received no response, as the text of its output.

use std::{fmt, io};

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

/// Formats an error with its causes, outermost first. Many libraries omit the cause from their own
/// text.
pub(crate) fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let cause_text = match error.downcast_ref::<io::Error>() {
            Some(error) => describe_io(error),
            None => error.to_string(),
        };
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        cause = error.source();
    }
    text
}
