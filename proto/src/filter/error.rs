//! The errors of filters.
//!
//! Every message begins with the prefix that Consul's clients look for. Positions have Consul's
//! form, `line:column (offset)`. The HTTP status is chosen elsewhere.

use std::fmt;

use super::limits::{DEPTH_MAX, PATTERNS_MAX, TEXT_BYTES_MAX};
use crate::position::Position;

/// The prefix of every message.
const PREFIX: &str = "Failed to create boolean expression evaluator";

/// The maximum number of characters of a client's text in a message.
const ECHO_CHARS_MAX: usize = 128;

/// Why a text is not a valid filter for the row type. No row was evaluated.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The text is longer than [`TEXT_BYTES_MAX`].
    TooLong {
        /// The length of the text, in bytes.
        bytes: usize,
    },
    /// Parentheses and `not`s are nested deeper than [`DEPTH_MAX`].
    TooDeep {
        /// The position where the limit was exceeded.
        at: Position,
    },
    /// More patterns than [`PATTERNS_MAX`].
    TooManyPatterns,
    /// The text does not follow the grammar.
    Syntax {
        /// The position of the error.
        at: Position,
        /// What was expected instead.
        expected: &'static str,
    },
    /// The rows have no such field.
    UnknownSelector {
        /// The selector as written, with its parts joined by dots.
        selector: String,
        /// The most similar known selector.
        nearest: Option<String>,
    },
    /// The field exists but does not support the operator.
    WrongOperator {
        /// The selector as written.
        selector: String,
        /// The operator as written.
        operator: &'static str,
        /// The supported operators.
        allowed: &'static str,
    },
    /// The value does not have the kind of the field.
    WrongValue {
        /// The selector as written.
        selector: String,
        /// The value as written.
        value: String,
        /// The kind of the field.
        kind: &'static str,
    },
    /// The value after `matches` is not a regular expression, or is too large.
    BadPattern {
        /// The pattern as written.
        pattern: String,
        /// The reason from the regular expression engine.
        reason: String,
    },
}

impl fmt::Display for Error {
    /// Writes the message for a client whose `?filter=` expression is invalid. It begins with
    /// Consul's prefix, because clients recognize the error by it.
    ///
    /// Quoted parts of the expression are truncated, because it may be several kilobytes long.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}: ")?;

        match self {
            Self::TooLong { bytes } => write!(
                f,
                "the expression is {bytes} bytes long, at most {TEXT_BYTES_MAX} are accepted"
            ),
            Self::TooDeep { at } => write!(f, "{at}: nested deeper than {DEPTH_MAX} levels"),
            Self::TooManyPatterns => write!(f, "more than {PATTERNS_MAX} \"matches\" comparisons"),
            Self::Syntax { at, expected } => write!(f, "{at}: no match found, expected {expected}"),

            Self::UnknownSelector { selector, nearest } => {
                write!(f, "Selector {:?} is not valid", truncated(selector))?;
                match nearest {
                    Some(nearest) => write!(f, ", the nearest known one is {nearest:?}"),
                    None => Ok(()),
                }
            }
            Self::WrongOperator {
                selector,
                operator,
                allowed,
            } => write!(
                f,
                "Invalid match operator {operator:?} for selector {:?}, which takes {allowed}",
                truncated(selector)
            ),
            Self::WrongValue {
                selector,
                value,
                kind,
            } => write!(
                f,
                "Failed to coerce value {:?} for selector {:?}: it is not {kind}",
                truncated(value),
                truncated(selector)
            ),
            Self::BadPattern { pattern, reason } => write!(
                f,
                "Failed to compile regular expression {:?}: {reason}",
                truncated(pattern)
            ),
        }
    }
}

impl std::error::Error for Error {}

/// Truncates a client's text for a message.
fn truncated(text: &str) -> &str {
    match text.char_indices().nth(ECHO_CHARS_MAX) {
        Some((end, _)) => &text[..end],
        None => text,
    }
}
