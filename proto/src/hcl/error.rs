//! The errors of HCL texts.

use std::fmt;

use crate::position::Position;

/// The maximum nesting of objects and lists.
pub const DEPTH_MAX: usize = 64;

/// The maximum number of characters of the text in a message.
const ECHO_CHARS_MAX: usize = 64;

/// Why a text is not valid HCL.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The text does not follow the grammar.
    Syntax {
        /// The position of the error.
        at: Position,
        /// What was expected instead.
        expected: &'static str,
    },
    /// Objects and lists are nested deeper than [`DEPTH_MAX`].
    TooDeep {
        /// The position where the limit was exceeded.
        at: Position,
    },
    /// A setting is given twice.
    Twice {
        /// The position of the second one.
        at: Position,
        /// Its name.
        name: String,
    },
    /// The text begins like JSON but is invalid, or a text of either syntax has too many values.
    Json(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Self::Syntax { at, .. } | Self::TooDeep { at } | Self::Twice { at, .. } = self {
            write!(f, "line {}, column {}: ", at.line, at.column)?;
        }

        match self {
            Self::Syntax { expected, .. } => write!(f, "expected {expected}"),
            Self::TooDeep { .. } => write!(f, "nested deeper than {DEPTH_MAX} levels"),
            Self::Twice { name, .. } => {
                let name: String = name.chars().take(ECHO_CHARS_MAX).collect();
                write!(f, "{name:?} is given a second time")
            }
            Self::Json(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for Error {}
