//! The names of services, nodes, instances and checks.
//!
//! A name is parsed once, where it enters, and then passed on as a cheap shared value. Service and
//! node names are compared without regard to ASCII case, as in DNS, so tables use the folded form
//! as the key.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The maximum length of a name or id, in bytes.
pub const NAME_MAX: usize = 512;

/// Why a text is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The text is empty.
    #[error("{0} must not be empty")]
    Empty(&'static str),
    /// Longer than [`NAME_MAX`] bytes.
    #[error("{what} is {length} bytes long; at most {NAME_MAX} are accepted")]
    TooLong {
        /// The kind of name.
        what: &'static str,
        /// Its length in bytes.
        length: usize,
    },
    /// It contains a control character, which clients could not type.
    #[error("{0} must not contain control characters")]
    Unprintable(&'static str),
}

fn has_control(text: &str) -> bool {
    // Nearly all names are ASCII, which needs no decoding.
    !text.bytes().all(|byte| matches!(byte, b' '..=b'~')) && text.chars().any(char::is_control)
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(transparent)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Parses a name.
            ///
            /// # Errors
            /// When it is empty, longer than [`NAME_MAX`] bytes or contains control characters.
            pub fn parse(text: &str) -> Result<Self, NameError> {
                if text.is_empty() {
                    return Err(NameError::Empty($what));
                }
                if text.len() > NAME_MAX {
                    return Err(NameError::TooLong { what: $what, length: text.len() });
                }
                if has_control(text) {
                    return Err(NameError::Unprintable($what));
                }
                Ok(Self(text.into()))
            }

            /// The name that means "none", for example the service of a check of the node.
            #[must_use]
            pub fn none() -> Self {
                Self(Arc::default())
            }

            /// Returns whether this is [`Self::none`].
            #[must_use]
            pub fn is_none(&self) -> bool {
                self.0.is_empty()
            }

            /// The name as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// The shared text itself, without a copy.
            #[must_use]
            pub fn shared(&self) -> Arc<str> {
                self.0.clone()
            }

            /// The lower-case form, which is equal for names that differ only in ASCII case.
            #[must_use]
            pub fn folded(&self) -> Self {
                if self.0.bytes().any(|byte| byte.is_ascii_uppercase()) {
                    Self(self.0.to_ascii_lowercase().into())
                } else {
                    self.clone()
                }
            }
        }

        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                // Many table keys begin with the same shared name, so compare the pointers first.
                if Arc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.0.cmp(&other.0) }
            }
        }

        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::none()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }
    };
}

name!(
    /// The name of a service.
    ServiceName,
    "service name"
);
name!(
    /// The name of a node.
    NodeName,
    "node name"
);
name!(
    /// The id of an instance, unique on its node.
    InstanceId,
    "service ID"
);
name!(
    /// The id of a check, unique on its node.
    CheckId,
    "check ID"
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_are_refused() {
        assert_eq!(
            ServiceName::parse(""),
            Err(NameError::Empty("service name"))
        );
        assert!(ServiceName::parse(&"x".repeat(NAME_MAX)).is_ok());
        assert!(ServiceName::parse(&"x".repeat(NAME_MAX + 1)).is_err());
        assert!(NodeName::parse("a\nb").is_err());
        assert!(InstanceId::parse("app#127.0.0.1#3000 / x").is_ok());
    }

    #[test]
    fn folding_ignores_ascii_case_only() {
        let name = ServiceName::parse("WebÄ").unwrap();
        assert_eq!(name.folded().as_str(), "webÄ");
    }
}
