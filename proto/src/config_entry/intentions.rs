//! `service-intentions`: which services may call a service, and with which requests.
//!
//! An entry belongs to one called service (or `*`, any) and lists the callers. [`crate::intention`]
//! selects the intention that applies to a call; this file parses and validates a single entry.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::rules::{InvalidEntry, Validator, count_set, is_default};
use crate::json::null_as_empty;

/// The name that matches every service.
pub const ANY: &str = "*";

/// The precedence of an intention: 9 for two exact names, 8 for an exact destination, 6 for an
/// exact source, 5 for none.
#[must_use]
pub fn precedence(source: &str, destination: &str) -> u8 {
    match (source == ANY, destination == ANY) {
        (false, false) => 9,
        (true, false) => 8,
        (false, true) => 6,
        (true, true) => 5,
    }
}

/// The maximum number of callers in an entry.
pub(super) const SOURCES_MAX: usize = 1000;
/// The maximum number of permissions for a caller.
pub(super) const PERMISSIONS_MAX: usize = 100;

/// The methods that a permission may name.
const HTTP_METHODS: [&str; 9] = [
    "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE",
];

/// The decision for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// The call is allowed.
    Allow,
    /// The call is denied.
    Deny,
}

impl Action {
    /// The name in requests and responses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Action::Allow => "allow",
            Action::Deny => "deny",
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The intentions of a called service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceIntentions {
    /// The called service; `*` for any.
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub partition: String,
    /// The callers, sorted by precedence.
    #[serde(deserialize_with = "null_as_empty")]
    pub sources: Vec<SourceIntention>,
    #[serde(rename = "JWT", skip_serializing_if = "Option::is_none")]
    /// The required JSON web tokens, as written.
    pub jwt: Option<Value>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Arbitrary key-value metadata.
    pub meta: BTreeMap<String, String>,
}

/// The intention for one caller.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SourceIntention {
    /// The caller; `*` for any.
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Always empty: cluster peering is not supported.
    pub peer: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Always empty: sameness groups are not supported.
    pub sameness_group: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The decision for its calls; `None` when it depends on the request.
    pub action: Option<Action>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Decisions per request; the first match applies.
    pub permissions: Vec<Permission>,
    /// Its precedence, derived from the two names.
    pub precedence: u8,
    #[serde(rename = "LegacyID", skip_serializing_if = "is_default")]
    /// The id of an intention created by id.
    pub legacy_id: String,
    #[serde(rename = "Type", skip_serializing_if = "is_default")]
    /// The type of the caller: always `consul`.
    pub kind: String,
    #[serde(skip_serializing_if = "is_default")]
    /// A human-readable description.
    pub description: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// The metadata of an intention created by id.
    pub legacy_meta: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The time of its creation, RFC 3339.
    pub legacy_create_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The time of its last change.
    pub legacy_update_time: Option<String>,
}

/// A decision for some requests.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Permission {
    /// The decision.
    pub action: Action,
    #[serde(rename = "HTTP", default, skip_serializing_if = "Option::is_none")]
    /// The requests it applies to.
    pub http: Option<HttpPermission>,
    #[serde(rename = "JWT", default, skip_serializing_if = "Option::is_none")]
    /// The required JSON web tokens, as written.
    pub jwt: Option<Value>,
}

/// A condition on a request; every given field must match.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HttpPermission {
    #[serde(skip_serializing_if = "is_default")]
    /// The exact path.
    pub path_exact: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The prefix of the path.
    pub path_prefix: String,
    #[serde(skip_serializing_if = "is_default")]
    /// A regular expression for the whole path.
    pub path_regex: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Headers.
    pub header: Vec<HeaderPermission>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Methods; empty for any.
    pub methods: Vec<String>,
}

/// A condition on a header.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HeaderPermission {
    /// Its name.
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Whether it only has to be present.
    pub present: bool,
    #[serde(skip_serializing_if = "is_default")]
    /// Its exact value.
    pub exact: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The prefix of its value.
    pub prefix: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The suffix of its value.
    pub suffix: String,
    #[serde(skip_serializing_if = "is_default")]
    /// A part of its value.
    pub contains: String,
    #[serde(skip_serializing_if = "is_default")]
    /// A regular expression for its whole value.
    pub regex: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Whether to ignore case.
    pub ignore_case: bool,
    #[serde(skip_serializing_if = "is_default")]
    /// Whether the condition is inverted.
    pub invert: bool,
}

impl ServiceIntentions {
    /// Computes the precedences and sorts the sources by them.
    pub fn normalise(&mut self) {
        for source in &mut self.sources {
            source.precedence = precedence(&source.name, &self.name);
            if source.kind.is_empty() {
                "consul".clone_into(&mut source.kind);
            }
            for permission in &mut source.permissions {
                for method in permission
                    .http
                    .iter_mut()
                    .flat_map(|http| &mut http.methods)
                {
                    method.make_ascii_uppercase();
                }
            }
        }

        self.sources.sort_by(|a, b| {
            b.precedence
                .cmp(&a.precedence)
                .then_with(|| a.name.cmp(&b.name))
        });
    }

    /// Returns whether any source has permissions, which require HTTP.
    #[must_use]
    pub fn has_permissions(&self) -> bool {
        self.sources
            .iter()
            .any(|source| !source.permissions.is_empty())
    }

    /// Validates a `service-intentions` entry by itself, before it is stored. `name` is the called
    /// service, and each of the `sources` is the intention for one calling service.
    ///
    /// # Errors
    /// Names the field and the rule.
    pub(super) fn validate(&self) -> Result<(), InvalidEntry> {
        let validator = Validator::top_level();
        refuse_partial_wildcard(&validator, "Name", &self.name)?;
        validator.require(!self.sources.is_empty(), "At least one source is required")?;
        if self.sources.len() > SOURCES_MAX {
            return validator.fail(format!(
                "Sources: {} are more than the {SOURCES_MAX} that one entry may list",
                self.sources.len()
            ));
        }
        // Permissions match HTTP requests, but `*` also covers services that use plain TCP.
        if self.name == ANY && self.has_permissions() {
            return validator.fail(
                "Permissions cannot be given for the wildcard service, whose protocol is not known",
            );
        }

        let mut names = HashSet::with_capacity(self.sources.len());
        let mut legacy_ids = HashSet::new();
        for (number, source) in self.sources.iter().enumerate() {
            let field_path = format!("Sources[{number}]");
            source.validate(&field_path)?;

            let validator = Validator::at(&field_path);
            if !names.insert(&source.name) {
                return validator.fail(format!(
                    "the source {:?} is listed more than once",
                    source.name
                ));
            }
            // Consul's older intention API addresses an intention by this id, so it must be unique.
            if !source.legacy_id.is_empty() && !legacy_ids.insert(&source.legacy_id) {
                return validator.fail(format!(
                    "LegacyID {:?} is used more than once",
                    source.legacy_id
                ));
            }
        }
        Ok(())
    }
}

/// Refuses a name of which `*` is only a part, such as `web-*`.
fn refuse_partial_wildcard(
    validator: &Validator<'_>,
    field: &str,
    name: &str,
) -> Result<(), InvalidEntry> {
    if name != ANY && name.contains('*') {
        return validator.fail(format!(
            "{field} {name:?}: the wildcard * must be the whole name"
        ));
    }
    Ok(())
}

impl SourceIntention {
    /// Validates the intention for one calling service, which must be in this cluster.
    /// `field_path`, such as `Sources[0]`, is the prefix of error messages.
    fn validate(&self, field_path: &str) -> Result<(), InvalidEntry> {
        let validator = Validator::at(field_path);
        validator.require(!self.name.is_empty(), "Name is required")?;
        refuse_partial_wildcard(&validator, "Name", &self.name)?;
        validator.require_default_tenant("Namespace", &self.namespace)?;
        validator.require_default_tenant("Partition", &self.partition)?;
        validator.refuse_unsupported("Peer", &self.peer)?;
        validator.refuse_unsupported("SamenessGroup", &self.sameness_group)?;
        validator.require(
            matches!(self.kind.as_str(), "" | "consul"),
            "Type must be \"consul\"",
        )?;
        validator.require(
            self.description.len() <= 512,
            "Description is longer than 512 characters",
        )?;

        // An intention decides either for whole connections (`Action`, L4) or for each HTTP request
        // (`Permissions`, L7).
        let has_permissions = !self.permissions.is_empty();
        if self.action.is_none() && !has_permissions {
            return validator.fail("Action must be set to 'allow' or 'deny', or Permissions given");
        }
        if self.action.is_some() && has_permissions {
            return validator.fail("Action and Permissions exclude each other");
        }

        if self.permissions.len() > PERMISSIONS_MAX {
            return validator.fail(format!(
                "Permissions: {} are more than {PERMISSIONS_MAX}",
                self.permissions.len()
            ));
        }
        for (number, permission) in self.permissions.iter().enumerate() {
            let field_path = format!("{field_path}.Permissions[{number}]");
            match &permission.http {
                Some(http) => http.validate(&field_path)?,
                // A JWT requirement may be the only condition of a permission.
                None => Validator::at(&field_path)
                    .require(permission.jwt.is_some(), "HTTP is required")?,
            }
        }
        Ok(())
    }
}

impl HttpPermission {
    /// Validates the `HTTP` part of an intention's permission, which selects the requests to allow
    /// or deny. It needs at least one condition on the path, the method or a header. `field_path`
    /// is the prefix of error messages.
    fn validate(&self, field_path: &str) -> Result<(), InvalidEntry> {
        let validator = Validator::at(field_path);

        let path_conditions = count_set(&[&self.path_exact, &self.path_prefix, &self.path_regex]);
        validator.require(
            path_conditions <= 1,
            "only one of PathExact, PathPrefix and PathRegex may be set",
        )?;
        for (field, path) in [
            ("PathExact", &self.path_exact),
            ("PathPrefix", &self.path_prefix),
        ] {
            validator.require(
                path.is_empty() || path.starts_with('/'),
                &format!("{field} must begin with a slash"),
            )?;
        }
        validator.require_valid_regex("PathRegex", &self.path_regex)?;

        let mut seen = BTreeSet::new();
        for method in &self.methods {
            if !HTTP_METHODS.contains(&method.as_str()) {
                // The error repeats the client's text, so limit its length.
                let method: String = method.chars().take(32).collect();
                return validator.fail(format!(
                    "Methods holds {method:?}, which is not an HTTP method"
                ));
            }
            validator.require(
                seen.insert(method),
                "Methods contains a method more than once",
            )?;
        }

        for (number, header) in self.header.iter().enumerate() {
            header.validate(&format!("{field_path}.Header[{number}]"))?;
        }

        let has_condition =
            path_conditions > 0 || !self.methods.is_empty() || !self.header.is_empty();
        validator.require(has_condition, "the permission has no condition")
    }
}

impl HeaderPermission {
    fn validate(&self, field_path: &str) -> Result<(), InvalidEntry> {
        let validator = Validator::at(field_path);
        validator.require(!self.name.is_empty(), "Name is required")?;

        let value_tests = count_set(&[
            &self.exact,
            &self.prefix,
            &self.suffix,
            &self.contains,
            &self.regex,
        ]);
        validator.require(
            value_tests + usize::from(self.present) == 1,
            "exactly one of Present, Exact, Prefix, Suffix, Contains and Regex must be set",
        )?;
        validator.require_valid_regex("Regex", &self.regex)
    }
}
