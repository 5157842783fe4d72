//! Why a login fails.

/// Why a login fails. No token was created.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// The JWT is not valid.
    #[error("Permission denied: {0}")]
    Refused(String),
    /// None of the given keys has signed the JWT. Newer keys may have.
    #[error("Permission denied: BearerToken is not signed by a key of the auth method")]
    UnknownKey,
    /// The JWT is valid, but no binding rule matches.
    #[error("Permission denied: no binding rule of the auth method matches this login")]
    NoRule,
    /// As [`Self::NoRule`], and a rule was skipped.
    #[error(
        "Permission denied: no binding rule of the auth method matches this login; rule {id} is \
         invalid: {reason}"
    )]
    InvalidRule {
        /// The id of the rule.
        id: String,
        /// What is wrong with it.
        reason: String,
    },
    /// This auth method is not supported.
    #[error("{0}")]
    Unsupported(String),
    /// The settings or rules of the auth method are invalid.
    #[error("{0}")]
    Settings(String),
}
