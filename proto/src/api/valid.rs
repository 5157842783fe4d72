//! Validation shared by several requests: lengths of texts, and metadata.

use std::collections::BTreeMap;

use super::limits::{META_KEY_MAX, META_PAIRS_MAX, META_VALUE_MAX};
use crate::text::{Meta, Text, clip};

/// A request that was parsed but is invalid. The text names the field and is the body of the 400
/// response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRequest(pub String);

/// Accepts a text up to a maximum length.
///
/// # Errors
/// Names the field and the bound.
pub fn text(field: &str, value: &str, max: usize) -> Result<Text, InvalidRequest> {
    if value.len() > max {
        return Err(InvalidRequest(format!(
            "Invalid {field}: {} bytes given; at most {max} are accepted",
            value.len()
        )));
    }
    Ok(value.into())
}

/// Accepts the default namespace or partition only.
///
/// # Errors
/// Names the field.
pub fn only_default(field: &str, value: &str) -> Result<(), InvalidRequest> {
    match value {
        "" | "default" => Ok(()),
        _ => Err(InvalidRequest(format!(
            "Invalid {field}: only \"default\" is accepted"
        ))),
    }
}

/// Returns whether a text is a token (RFC 9110, section 5.6.2), as the name of a header must be.
pub(crate) fn is_header_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

/// Accepts metadata: at most 64 pairs, keys of 1 to 128 characters `A-Z a-z 0-9 _ -`, values of at
/// most 512 characters.
///
/// # Errors
/// Names the pair and the rule.
pub fn validate_meta(
    field: &str,
    pairs: &BTreeMap<String, String>,
) -> Result<Meta, InvalidRequest> {
    if pairs.len() > META_PAIRS_MAX {
        return Err(InvalidRequest(format!(
            "Invalid {field}: {} pairs given; at most 64 are accepted",
            pairs.len()
        )));
    }
    for (key, value) in pairs {
        validate_meta_pair(field, key, value)?;
    }

    Ok(pairs
        .iter()
        .map(|(key, value)| (key.as_str(), Text::from(value.as_str())))
        .collect())
}

fn validate_meta_pair(field: &str, key: &str, value: &str) -> Result<(), InvalidRequest> {
    let has_valid_characters = key
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-');
    if key.is_empty() || key.len() > META_KEY_MAX || !has_valid_characters {
        let key = clip(key);
        return Err(InvalidRequest(format!(
            "Invalid {field}: key {key:?} must be 1 to 128 characters of A-Z, a-z, 0-9, _ and -"
        )));
    }

    if value.len() > META_VALUE_MAX {
        return Err(InvalidRequest(format!(
            "Invalid {field}: the value of {key:?} is {} bytes long; at most 512 are accepted",
            value.len()
        )));
    }

    let is_reserved =
        key.starts_with("consul-") && !matches!(key, "consul-network-segment" | "consul-version");
    if is_reserved {
        return Err(InvalidRequest(format!(
            "Invalid {field}: key {key:?} begins with consul-, which is reserved"
        )));
    }
    Ok(())
}
