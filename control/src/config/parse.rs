//! Parsers that several sections of the configuration share.

use std::time::Duration;

use callboard_proto::acl::Fallback;
use callboard_proto::duration::GoDuration;

use super::error::{ConfigError, invalid};

/// Parses an ACL or intention policy.
pub(super) fn fallback(key: &str, text: Option<&str>) -> Result<Option<Fallback>, ConfigError> {
    match text {
        None | Some("") => Ok(None),
        Some("allow") => Ok(Some(Fallback::Allow)),
        Some("deny") => Ok(Some(Fallback::Deny)),
        Some(other) => Err(invalid(
            key,
            format!("{other:?} is invalid; accepted: allow, deny"),
        )),
    }
}

/// A duration greater than zero; zero stands for the default.
pub(super) fn positive(
    key: &str,
    given: Option<GoDuration>,
    default: Duration,
) -> Result<Duration, ConfigError> {
    match given {
        None | Some(GoDuration(0)) => Ok(default),
        Some(given) => given
            .positive()
            .ok_or_else(|| invalid(key, "must not be negative")),
    }
}
