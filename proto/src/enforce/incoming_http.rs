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
    /// Accepted and ignored: paths are always normalized.
    #[serde(rename = "InsecureDisablePathNormalization")]
    _disabled: bool,
    merge_slashes: bool,
    path_with_escaped_slashes_action: String,
    headers_with_underscores_action: String,
}

/// A field of `RequestNormalization` has an unknown value.
#[derive(Debug, thiserror::Error)]
#[error("HTTP.Incoming.RequestNormalization.{field} is {value:?}; expected {expected}")]
struct UnknownAction {
    field: &'static str,
    value: String,
    expected: &'static str,
}

impl Normalization {
    fn escaped_slashes(&self) -> Result<EscapedSlashes, UnknownAction> {
        match self.path_with_escaped_slashes_action.as_str() {
            "" | "IMPLEMENTATION_SPECIFIC_DEFAULT" | "KEEP_UNCHANGED" => Ok(EscapedSlashes::Keep),
            "REJECT_REQUEST" | "UNESCAPE_AND_REDIRECT" => Ok(EscapedSlashes::Reject),
            "UNESCAPE_AND_FORWARD" => Ok(EscapedSlashes::Unescape),
            other => Err(UnknownAction {
                field: "PathWithEscapedSlashesAction",
                value: other.to_owned(),
                expected: "KEEP_UNCHANGED, REJECT_REQUEST or UNESCAPE_AND_FORWARD",
            }),
        }
    }

    fn underscores(&self) -> Result<Underscores, UnknownAction> {
        match self.headers_with_underscores_action.as_str() {
            "" | "ALLOW" => Ok(Underscores::Allow),
            "REJECT_REQUEST" => Ok(Underscores::Reject),
            "DROP_HEADER" => Ok(Underscores::Drop),
            other => Err(UnknownAction {
                field: "HeadersWithUnderscoresAction",
                value: other.to_owned(),
                expected: "ALLOW, REJECT_REQUEST or DROP_HEADER",
            }),
        }
    }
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

    /// Reads the block. Without one, the defaults apply.
    ///
    /// # Errors
    /// Names the invalid field.
    pub fn read(block: Option<&Value>, unknown: Unknown) -> Result<Self, String> {
        let Some(block) = block.filter(|block| !block.is_null()) else {
            return Ok(Self::default());
        };
        let http: Http = from_value(block.clone(), unknown)
            .map_err(|error| format!("HTTP: {}", error.detail()))?;

        let normalization = http.incoming.request_normalization;
        Ok(Self {
            hides_caller: http.sanitize_x_forwarded_client_cert,
            merges_slashes: normalization.merge_slashes,
            escaped_slashes: normalization
                .escaped_slashes()
                .map_err(|error| error.to_string())?,
            underscores: normalization
                .underscores()
                .map_err(|error| error.to_string())?,
        })
    }
}
