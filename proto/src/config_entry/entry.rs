//! A config entry of any kind, as JSON.
//!
//! [`ConfigEntry::parse`] is strict, for the control node: it accepts any spelling of a field but
//! no unknown one. Deserializing a [`ConfigEntry`] is lenient, for clients: it ignores fields of a
//! newer server. Serialized, an entry has the form of Consul's responses: CamelCase, without zero
//! values.

use std::collections::BTreeMap;

use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

use super::defaults::ServiceDefaults;
use super::intentions::ServiceIntentions;
use super::kind::{EntryKind, UnknownKind};
use super::opaque;
use super::resolver::ServiceResolver;
use super::router::ServiceRouter;
use super::rules::{InvalidEntry, Validator};
use super::splitter::ServiceSplitter;
use crate::api::decode::{DecodeError, Unknown, from_value, is_same_field};
use crate::api::loose;
use crate::api::valid::validate_meta;
use crate::json;
use crate::name::ServiceName;

/// Why a body is not a valid entry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// It cannot be parsed: invalid JSON, an unknown kind or field, a value of the wrong type. The
    /// text names the field.
    #[error("Request decoding failed: {0}")]
    Decode(String),
    /// It can be parsed but is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidEntry),
}

/// Why a JSON value does not have the form of an entry.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error("expected a JSON object")]
    NotAnObject,
    #[error("Kind is missing; expected the kind of the entry")]
    MissingKind,
    #[error("{0}: expected a string")]
    NotAString(&'static str),
    #[error(transparent)]
    UnknownKind(#[from] UnknownKind),
    #[error("{}", .0.detail())]
    TypedField(#[from] DecodeError),
    #[error(transparent)]
    OpaqueField(#[from] opaque::ShapeError),
}

/// An entry of a kind that is only stored, as written.
#[derive(Debug, Clone, PartialEq)]
pub struct OpaqueEntry {
    /// Its kind.
    pub kind: EntryKind,
    /// Its name.
    pub name: String,
    /// All other fields.
    pub fields: Map<String, Value>,
}

impl OpaqueEntry {
    /// Builds an entry from all its fields except `Kind` and the indexes.
    fn read(
        kind: EntryKind,
        mut fields: Map<String, Value>,
        unknown: Unknown,
    ) -> Result<OpaqueEntry, ReadError> {
        let name = match take(&mut fields, "Name") {
            Some(Value::String(name)) => name,
            Some(Value::Null) | None => kind.only_name().unwrap_or_default().to_owned(),
            Some(_) => return Err(ReadError::NotAString("Name")),
        };

        // A client ignores fields of a newer server.
        let fields = match unknown {
            Unknown::Refuse => opaque::canonical(kind, fields)?,
            Unknown::Ignore => fields,
        };
        Ok(OpaqueEntry { kind, name, fields })
    }
}

/// A config entry.
#[derive(Debug, Clone, PartialEq)]
pub enum ConfigEntry {
    /// `service-defaults`.
    Defaults(Box<ServiceDefaults>),
    /// `service-resolver`.
    Resolver(Box<ServiceResolver>),
    /// `service-splitter`.
    Splitter(ServiceSplitter),
    /// `service-router`.
    Router(ServiceRouter),
    /// `service-intentions`.
    Intentions(Box<ServiceIntentions>),
    /// Any other kind.
    Opaque(OpaqueEntry),
}

impl ConfigEntry {
    /// Parses, normalizes and validates an entry.
    ///
    /// # Errors
    /// [`EntryError::Decode`] names the field that cannot be parsed, [`EntryError::Invalid`] the
    /// broken rule.
    pub fn parse(body: &[u8]) -> Result<ConfigEntry, EntryError> {
        let entry = ConfigEntry::decode(body)?;
        entry.validate()?;
        Ok(entry)
    }

    /// Parses and normalizes an entry without validating it, which can take much longer.
    ///
    /// # Errors
    /// [`EntryError::Decode`] names the field that cannot be parsed.
    pub fn decode(body: &[u8]) -> Result<ConfigEntry, EntryError> {
        let value = json::parse(body).map_err(|error| EntryError::Decode(error.to_string()))?;
        let mut entry = ConfigEntry::read(loose::entry(value), Unknown::Refuse)
            .map_err(|error| EntryError::Decode(error.to_string()))?;
        entry.normalise();
        Ok(entry)
    }

    /// Serializes the entry as JSON. Unlike a call of `serde_json`, it is not compiled again in the
    /// crate that uses it.
    #[must_use]
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("an entry is plain data")
    }

    /// As [`Self::encode`], but returns the value.
    #[must_use]
    pub fn to_value(&self) -> Value {
        serde_json::to_value(self).expect("an entry is plain data")
    }

    /// Parses what serializing an entry has produced. The result is that of deserializing it.
    ///
    /// # Errors
    /// When the text is no entry.
    pub fn from_encoded(text: &str) -> Result<ConfigEntry, serde_json::Error> {
        // Only intentions get long. Their fields are spelled exactly here, and reading them without
        // a search for other spellings takes a fraction of the time.
        if text.starts_with(r#"{"Kind":"service-intentions","Name":"#)
            && let Ok(intentions) = serde_json::from_str(text)
        {
            return Ok(ConfigEntry::Intentions(intentions));
        }
        serde_json::from_str(text)
    }

    /// The kind and the name in what serializing an entry has produced. Serializing puts both first,
    /// so the rest is not parsed.
    #[must_use]
    pub fn kind_and_name_of(text: &str) -> Option<(EntryKind, String)> {
        let at_start = || {
            let (kind, rest) = text.strip_prefix(r#"{"Kind":""#)?.split_once('"')?;
            let mut name = serde_json::Deserializer::from_str(rest.strip_prefix(r#","Name":"#)?);
            Some((kind.parse().ok()?, String::deserialize(&mut name).ok()?))
        };
        at_start().or_else(|| {
            let entry = ConfigEntry::from_encoded(text).ok()?;
            Some((entry.kind(), entry.name().to_owned()))
        })
    }

    /// Parses an entry from a JSON object, without validation. Its field `Kind` selects the type.
    fn read(value: Value, unknown: Unknown) -> Result<ConfigEntry, ReadError> {
        let Value::Object(mut fields) = value else {
            return Err(ReadError::NotAnObject);
        };
        let kind: EntryKind = match take(&mut fields, "Kind") {
            Some(Value::String(text)) => text.parse()?,
            Some(Value::Null) | None => return Err(ReadError::MissingKind),
            Some(_) => return Err(ReadError::NotAString("Kind")),
        };

        // Clients may write back an entry that they read; its indexes are ignored.
        take(&mut fields, "CreateIndex");
        take(&mut fields, "ModifyIndex");

        Ok(match kind {
            EntryKind::ServiceDefaults => {
                Self::Defaults(Box::new(from_value(fields.into(), unknown)?))
            }
            EntryKind::ServiceResolver => {
                Self::Resolver(Box::new(from_value(fields.into(), unknown)?))
            }
            EntryKind::ServiceSplitter => Self::Splitter(from_value(fields.into(), unknown)?),
            EntryKind::ServiceRouter => Self::Router(from_value(fields.into(), unknown)?),
            EntryKind::ServiceIntentions => {
                Self::Intentions(Box::new(from_value(fields.into(), unknown)?))
            }
            _ => Self::Opaque(OpaqueEntry::read(kind, fields, unknown)?),
        })
    }

    /// Converts equivalent values to one form.
    fn normalise(&mut self) {
        match self {
            ConfigEntry::Defaults(entry) => entry.normalise(),
            ConfigEntry::Splitter(entry) => entry.normalise(),
            ConfigEntry::Router(entry) => entry.normalise(),
            ConfigEntry::Intentions(entry) => entry.normalise(),
            ConfigEntry::Opaque(entry) => opaque::normalise(entry.kind, &mut entry.fields),
            ConfigEntry::Resolver(_) => {}
        }
    }

    /// Validates a config entry by itself, before it is stored: first the fields that all kinds
    /// have, then those of its kind. [`super::chain::check`] has the rules between entries.
    ///
    /// # Errors
    /// Names the field and the rule.
    pub fn validate(&self) -> Result<(), InvalidEntry> {
        let validator = Validator::top_level();

        validator.require(!self.name().is_empty(), "Name is required")?;
        if let Err(error) = ServiceName::parse(self.name()) {
            return validator.fail(format!("Name: {error}"));
        }
        // Some kinds have a single entry with a fixed name, such as `global` for `proxy-defaults`.
        if let Some(fixed_name) = self.kind().only_name()
            && fixed_name != self.name()
        {
            return validator.fail(format!(
                "invalid name ({:?}), only {fixed_name:?} is supported",
                self.name()
            ));
        }

        // An opaque entry is of a kind that is stored as plain JSON. It gets empty values that pass
        // here, and `opaque::validate` below checks its real namespace and partition.
        let no_meta = BTreeMap::new();
        let (namespace, partition, meta) = match self {
            ConfigEntry::Defaults(entry) => (&*entry.namespace, &*entry.partition, &entry.meta),
            ConfigEntry::Resolver(entry) => (&*entry.namespace, &*entry.partition, &entry.meta),
            ConfigEntry::Splitter(entry) => (&*entry.namespace, &*entry.partition, &entry.meta),
            ConfigEntry::Router(entry) => (&*entry.namespace, &*entry.partition, &entry.meta),
            ConfigEntry::Intentions(entry) => (&*entry.namespace, &*entry.partition, &entry.meta),
            ConfigEntry::Opaque(_) => ("", "", &no_meta),
        };
        validator.require_default_tenant("Namespace", namespace)?;
        validator.require_default_tenant("Partition", partition)?;
        validate_meta("Meta", meta).map_err(|error| InvalidEntry(error.0))?;

        match self {
            ConfigEntry::Defaults(entry) => entry.validate(),
            ConfigEntry::Resolver(entry) => {
                entry.validate()?;
                // Callboard's own failover settings are keys in `Meta`, named `callboard-…`.
                crate::config_entry::spill::validate(entry)
            }
            ConfigEntry::Splitter(entry) => entry.validate(),
            ConfigEntry::Router(entry) => entry.validate(),
            ConfigEntry::Intentions(entry) => entry.validate(),
            ConfigEntry::Opaque(entry) => opaque::validate(entry.kind, &entry.fields),
        }
    }

    /// The other services that it sends callers to: redirects, failovers, splits and routes.
    #[must_use]
    pub fn destinations(&self) -> Vec<&str> {
        let mut services: Vec<&str> = Vec::new();
        match self {
            ConfigEntry::Resolver(entry) => {
                services.extend(entry.failover.values().map(|failover| &*failover.service));
                for failover in entry.failover.values() {
                    services.extend(failover.targets.iter().map(|target| &*target.service));
                }
                if let Some(redirect) = &entry.redirect {
                    services.push(&redirect.service);
                }
            }
            ConfigEntry::Splitter(entry) => {
                services.extend(entry.splits.iter().map(|split| &*split.service));
            }
            ConfigEntry::Router(entry) => {
                for route in &entry.routes {
                    if let Some(destination) = &route.destination {
                        services.push(&destination.service);
                    }
                }
            }
            ConfigEntry::Defaults(_) | ConfigEntry::Intentions(_) | ConfigEntry::Opaque(_) => {}
        }

        // An empty name means the service itself.
        services
            .retain(|service| !service.is_empty() && !service.eq_ignore_ascii_case(self.name()));
        services
    }

    /// Its kind.
    #[must_use]
    pub fn kind(&self) -> EntryKind {
        match self {
            ConfigEntry::Defaults(_) => EntryKind::ServiceDefaults,
            ConfigEntry::Resolver(_) => EntryKind::ServiceResolver,
            ConfigEntry::Splitter(_) => EntryKind::ServiceSplitter,
            ConfigEntry::Router(_) => EntryKind::ServiceRouter,
            ConfigEntry::Intentions(_) => EntryKind::ServiceIntentions,
            ConfigEntry::Opaque(entry) => entry.kind,
        }
    }

    /// Its name, unique within its kind.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            ConfigEntry::Defaults(entry) => &entry.name,
            ConfigEntry::Resolver(entry) => &entry.name,
            ConfigEntry::Splitter(entry) => &entry.name,
            ConfigEntry::Router(entry) => &entry.name,
            ConfigEntry::Intentions(entry) => &entry.name,
            ConfigEntry::Opaque(entry) => &entry.name,
        }
    }
}

/// Removes and returns a field in any spelling; the last one applies.
fn take(fields: &mut Map<String, Value>, name: &str) -> Option<Value> {
    let mut taken = None;
    fields.retain(|spelling, value| {
        let is_match = is_same_field(spelling, name);
        if is_match {
            taken = Some(value.take());
        }
        !is_match
    });
    taken
}

/// Serializes the fields of a typed entry, preceded by `Kind`.
fn serialize_with_kind<S: Serializer>(
    kind: &'static str,
    entry: &impl Serialize,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct WithKind<'a, T> {
        kind: &'static str,
        #[serde(flatten)]
        entry: &'a T,
    }

    WithKind { kind, entry }.serialize(serializer)
}

impl Serialize for ConfigEntry {
    /// Writes one flat object that begins with `Kind`, as Consul does.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let kind = self.kind().as_str();
        match self {
            ConfigEntry::Defaults(entry) => serialize_with_kind(kind, entry, serializer),
            ConfigEntry::Resolver(entry) => serialize_with_kind(kind, entry, serializer),
            ConfigEntry::Splitter(entry) => serialize_with_kind(kind, entry, serializer),
            ConfigEntry::Router(entry) => serialize_with_kind(kind, entry, serializer),
            ConfigEntry::Intentions(entry) => serialize_with_kind(kind, entry, serializer),
            ConfigEntry::Opaque(entry) => {
                let mut map = serializer.serialize_map(Some(entry.fields.len() + 2))?;
                map.serialize_entry("Kind", kind)?;
                map.serialize_entry("Name", &entry.name)?;
                for (name, value) in &entry.fields {
                    map.serialize_entry(name, value)?;
                }
                map.end()
            }
        }
    }
}

impl<'de> Deserialize<'de> for ConfigEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ConfigEntry, D::Error> {
        let value = Value::deserialize(deserializer)?;
        ConfigEntry::read(value, Unknown::Ignore).map_err(serde::de::Error::custom)
    }
}
