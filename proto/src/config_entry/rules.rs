//! Validation shared by all kinds of entries: errors, names, durations, headers.
//!
//! Every error begins with the path of the field, so that it can be found in the request.

use std::collections::{BTreeMap, BTreeSet};

use regex::RegexBuilder;
use serde::{Deserialize, Serialize};

use crate::api::valid::is_header_name;
use crate::duration::GoDuration;
use crate::json::null_as_empty;
use crate::text::clip;

/// The maximum size of a compiled pattern, in bytes.
pub const PATTERN_BYTES_MAX: usize = 512 * 1024;

/// Why an entry is invalid; the text names the field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidEntry(pub String);

/// Checks the fields of one object in a config entry, and builds errors that say which object is
/// invalid.
pub(super) struct Validator<'a> {
    /// The path of the object, such as `Routes[0]`. Empty for the entry itself.
    path: &'a str,
}

impl<'a> Validator<'a> {
    /// Creates a validator for the top-level fields of an entry. Its errors have no prefix.
    pub(super) fn top_level() -> Self {
        Self { path: "" }
    }

    /// Creates a validator for a nested object. Its errors begin with `path`.
    pub(super) fn at(path: &'a str) -> Self {
        Self { path }
    }

    /// Always returns an error with this text.
    pub(super) fn fail(&self, text: impl std::fmt::Display) -> Result<(), InvalidEntry> {
        Err(InvalidEntry(if self.path.is_empty() {
            text.to_string()
        } else {
            format!("{}: {text}", self.path)
        }))
    }

    pub(super) fn require(&self, holds: bool, text: &str) -> Result<(), InvalidEntry> {
        if holds { Ok(()) } else { self.fail(text) }
    }

    pub(super) fn require_not_negative(
        &self,
        field: &str,
        duration: GoDuration,
    ) -> Result<(), InvalidEntry> {
        if duration.0 >= 0 {
            Ok(())
        } else {
            self.fail(format!("{field} must not be negative, but is {duration}"))
        }
    }

    pub(super) fn require_valid_regex(
        &self,
        field: &str,
        pattern: &str,
    ) -> Result<(), InvalidEntry> {
        match RegexBuilder::new(pattern)
            .size_limit(PATTERN_BYTES_MAX)
            .build()
        {
            Ok(_) => Ok(()),
            Err(error) => self.fail(format!(
                "{field} is not a valid regular expression:  {error}"
            )),
        }
    }

    /// Refuses any namespace or partition but `default`, because Callboard has no others.
    pub(super) fn require_default_tenant(
        &self,
        field: &str,
        value: &str,
    ) -> Result<(), InvalidEntry> {
        match value {
            "" | "default" => Ok(()),
            other => self.fail(format!(
                "{field} {other:?} does not exist; only \"default\" is supported"
            )),
        }
    }

    /// Refuses any value in a field for an unsupported feature, such as cluster peering.
    pub(super) fn refuse_unsupported(&self, field: &str, value: &str) -> Result<(), InvalidEntry> {
        if value.is_empty() {
            Ok(())
        } else {
            self.fail(format!("{field} {value:?} does not exist"))
        }
    }

    /// A subset's name must be a DNS label, because it may be part of a host name.
    pub(super) fn require_valid_subset_name(&self, name: &str) -> Result<(), InvalidEntry> {
        let has_valid_characters = name
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
        let has_outer_hyphen = name.starts_with('-') || name.ends_with('-');
        if (1..=63).contains(&name.len()) && has_valid_characters && !has_outer_hyphen {
            return Ok(());
        }

        let name = clip(name);
        self.fail(format!(
            "Subset name {name:?} must be 1 to 63 lower-case letters, digits and inner hyphens"
        ))
    }
}

/// Returns whether a field has its zero value, which responses omit.
pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Counts the fields that are not empty.
pub(super) fn count_set(fields: &[&str]) -> usize {
    fields.iter().filter(|text| !text.is_empty()).count()
}

/// Changes to the headers of a request or a response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HeaderModifiers {
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Headers to add to existing ones.
    pub add: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Headers to replace existing ones.
    pub set: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Headers to remove.
    pub remove: Vec<String>,
}

impl HeaderModifiers {
    /// Returns the changes that have the effect of these, and then of `later`. A header has one
    /// change, so a value that is added to an earlier one is joined to it with a comma.
    #[cfg(feature = "server")]
    pub(super) fn then(mut self, later: &Self) -> Self {
        for name in &later.remove {
            self.forget(name);
            self.remove.push(name.clone());
        }
        for (name, value) in &later.set {
            self.forget(name);
            self.set.insert(name.clone(), value.clone());
        }

        for (name, value) in &later.add {
            let is_it = |other: &String| other.eq_ignore_ascii_case(name);
            let mut earlier = self.set.iter_mut().chain(&mut self.add);
            if let Some((_, values)) = earlier.find(|(other, _)| is_it(other)) {
                *values = format!("{values},{value}");
            } else if self.remove.iter().any(is_it) {
                self.forget(name);
                self.set.insert(name.clone(), value.clone());
            } else {
                self.add.insert(name.clone(), value.clone());
            }
        }
        self
    }

    /// Drops the change of a header.
    #[cfg(feature = "server")]
    fn forget(&mut self, name: &str) {
        let is_other = |other: &String| !other.eq_ignore_ascii_case(name);
        self.add.retain(|other, _| is_other(other));
        self.set.retain(|other, _| is_other(other));
        self.remove.retain(is_other);
    }

    pub(super) fn validate(&self, field_path: &str) -> Result<(), InvalidEntry> {
        let validator = Validator::at(field_path);

        let mut seen = BTreeSet::new();
        for name in self.add.keys().chain(self.set.keys()).chain(&self.remove) {
            if !is_header_name(name) {
                let name = clip(name);
                return validator.fail(format!("{name:?} is not a header name"));
            }
            if !seen.insert(name.to_ascii_lowercase()) {
                return validator.fail(format!("the header {name:?} is changed more than once"));
            }
        }

        for (name, value) in self.add.iter().chain(&self.set) {
            if value.chars().any(|c| c.is_control() && c != '\t') {
                return validator.fail(format!("the value of {name:?} holds a control character"));
            }
        }
        Ok(())
    }
}
