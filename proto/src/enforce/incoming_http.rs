//! The block `HTTP` of the config entry `mesh`: how a request is prepared before intentions decide
//! about it.

use serde::Deserialize;
use serde_json::Value;

use crate::api::decode::{Unknown, from_value};

/// What happens to a path with `%2F` or `%5C`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EscapedSlashes {
    /// They stay.
    #[default]
    Keep,
    /// The request is refused.
    Reject,
    /// They are decoded.
    Unescape,
}

/// What happens to a header with an underscore in its name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Underscores {
    /// It stays.
    #[default]
    Allow,
    /// The request is refused.
    Reject,
    /// It is removed.
    Drop,
}

/// How incoming requests are prepared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IncomingHttp {
    /// Whether the application gets no `X-Forwarded-Client-Cert`.
    pub hides_caller: bool,
    /// Whether adjacent slashes become one.
    pub merges_slashes: bool,
    /// What happens to escaped slashes.
    pub escaped_slashes: EscapedSlashes,
    /// What happens to names of headers with underscores.
    pub underscores: Underscores,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Http {
    sanitize_x_forwarded_client_cert: bool,
    incoming: Incoming,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Incoming {
    request_normalization: Normalization,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Normalization {
    /// Paths are always normalized.
    #[serde(rename = "InsecureDisablePathNormalization")]
    _disabled: bool,
    merge_slashes: bool,
    path_with_escaped_slashes_action: String,
    headers_with_underscores_action: String,
}

impl IncomingHttp {
    /// Reads the block of a stored entry. One that cannot be read yields the strictest preparation.
    #[must_use]
    pub fn stored(block: Option<&Value>) -> Self {
        Self::read(block, Unknown::Ignore).unwrap_or(Self {
            hides_caller: false,
            merges_slashes: true,
            escaped_slashes: EscapedSlashes::Reject,
            underscores: Underscores::Reject,
        })
    }

    /// Reads the block.
    ///
    /// # Errors
    /// Names the invalid field.
    pub fn read(block: Option<&Value>, unknown: Unknown) -> Result<Self, String> {
        let Some(block) = block.filter(|block| !block.is_null()) else {
            return Ok(Self::default());
        };
        let http: Http = from_value(block.clone(), unknown)
            .map_err(|error| format!("HTTP: {}", error.detail()))?;
        let given = http.incoming.request_normalization;
        let invalid = |field: &str, value: &str, known: &str| {
            Err(format!(
                "HTTP.Incoming.RequestNormalization.{field} is {value:?}; expected {known}"
            ))
        };
        let escaped_slashes = match given.path_with_escaped_slashes_action.as_str() {
            "" | "IMPLEMENTATION_SPECIFIC_DEFAULT" | "KEEP_UNCHANGED" => EscapedSlashes::Keep,
            "REJECT_REQUEST" | "UNESCAPE_AND_REDIRECT" => EscapedSlashes::Reject,
            "UNESCAPE_AND_FORWARD" => EscapedSlashes::Unescape,
            other => {
                return invalid(
                    "PathWithEscapedSlashesAction",
                    other,
                    "KEEP_UNCHANGED, REJECT_REQUEST or UNESCAPE_AND_FORWARD",
                );
            }
        };
        let underscores = match given.headers_with_underscores_action.as_str() {
            "" | "ALLOW" => Underscores::Allow,
            "REJECT_REQUEST" => Underscores::Reject,
            "DROP_HEADER" => Underscores::Drop,
            other => {
                return invalid(
                    "HeadersWithUnderscoresAction",
                    other,
                    "ALLOW, REJECT_REQUEST or DROP_HEADER",
                );
            }
        };
        let hides_caller = http.sanitize_x_forwarded_client_cert;
        let merges_slashes = given.merge_slashes;
        Ok(Self {
            hides_caller,
            merges_slashes,
            escaped_slashes,
            underscores,
        })
    }
}
