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
use super::rules::{InvalidEntry, Rules};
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
        let value = json::parse(body).map_err(EntryError::Decode)?;
        let mut entry =
            ConfigEntry::read(loose::entry(value), Unknown::Refuse).map_err(EntryError::Decode)?;
        entry.normalise();
        Ok(entry)
    }

    /// Parses an entry from a JSON object, without validation.
    fn read(value: Value, unknown: Unknown) -> Result<ConfigEntry, String> {
        let Value::Object(mut fields) = value else {
            return Err("expected a JSON object".to_owned());
        };
        let kind = take(&mut fields, "Kind");
        let kind: EntryKind = match &kind {
            Some(Value::String(text)) => text
                .parse()
                .map_err(|error: UnknownKind| error.to_string())?,
            Some(Value::Null) | None => {
                return Err("Kind is missing; expected the kind of the entry".to_owned());
            }
            Some(_) => return Err("Kind: expected a string".to_owned()),
        };
        // Clients may write back an entry that they read; its indexes are ignored.
        take(&mut fields, "CreateIndex");
        take(&mut fields, "ModifyIndex");
        let detail = |error: DecodeError| error.detail();
        if !matches!(
            kind,
            EntryKind::ServiceDefaults
                | EntryKind::ServiceResolver
                | EntryKind::ServiceSplitter
                | EntryKind::ServiceRouter
                | EntryKind::ServiceIntentions
        ) {
            let name = match take(&mut fields, "Name") {
                Some(Value::String(name)) => name,
                Some(Value::Null) | None => kind.only_name().unwrap_or_default().to_owned(),
                Some(_) => return Err("Name: expected a string".to_owned()),
            };
            // A client ignores fields of a newer server.
            let fields = match unknown {
                Unknown::Refuse => opaque::canonical(kind, fields)?,
                Unknown::Ignore => fields,
            };
            return Ok(ConfigEntry::Opaque(OpaqueEntry { kind, name, fields }));
        }
        let value = Value::Object(fields);
        Ok(match kind {
            EntryKind::ServiceDefaults => {
                ConfigEntry::Defaults(Box::new(from_value(value, unknown).map_err(detail)?))
            }
            EntryKind::ServiceResolver => {
                ConfigEntry::Resolver(Box::new(from_value(value, unknown).map_err(detail)?))
            }
            EntryKind::ServiceSplitter => {
                ConfigEntry::Splitter(from_value(value, unknown).map_err(detail)?)
            }
            EntryKind::ServiceIntentions => {
                ConfigEntry::Intentions(Box::new(from_value(value, unknown).map_err(detail)?))
            }
            _ => ConfigEntry::Router(from_value(value, unknown).map_err(detail)?),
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

    /// Checks every rule that does not depend on other entries.
    ///
    /// # Errors
    /// Names the field and the rule.
    pub fn validate(&self) -> Result<(), InvalidEntry> {
        let rules = Rules("");
        let kind = self.kind();
        rules.require(!self.name().is_empty(), "Name is required")?;
        if let Err(error) = ServiceName::parse(self.name()) {
            return rules.broken(format!("Name: {error}"));
        }
        if let Some(only) = kind.only_name().filter(|only| *only != self.name()) {
            return rules.broken(format!(
                "invalid name ({:?}), only {only:?} is supported",
                self.name()
            ));
        }
        let none = BTreeMap::new();
        let (namespace, partition, meta) = match self {
            ConfigEntry::Defaults(entry) => (&*entry.namespace, &*entry.partition, &entry.meta),
            ConfigEntry::Resolver(entry) => (&*entry.namespace, &*entry.partition, &entry.meta),
            ConfigEntry::Splitter(entry) => (&*entry.namespace, &*entry.partition, &entry.meta),
            ConfigEntry::Router(entry) => (&*entry.namespace, &*entry.partition, &entry.meta),
            ConfigEntry::Intentions(entry) => (&*entry.namespace, &*entry.partition, &entry.meta),
            ConfigEntry::Opaque(_) => ("", "", &none),
        };
        rules.only_default("Namespace", namespace)?;
        rules.only_default("Partition", partition)?;
        validate_meta("Meta", meta).map_err(|error| InvalidEntry(error.0))?;
        match self {
            ConfigEntry::Defaults(entry) => entry.validate(),
            ConfigEntry::Resolver(entry) => entry
                .validate()
                .and_then(|()| crate::spill::validate(entry)),
            ConfigEntry::Splitter(entry) => entry.validate(),
            ConfigEntry::Router(entry) => entry.validate(),
            ConfigEntry::Intentions(entry) => entry.validate(),
            ConfigEntry::Opaque(entry) => opaque::validate(entry.kind, &entry.fields),
        }
    }

    /// The other services that it sends callers to: redirects, failovers, splits and routes.
    #[must_use]
    pub fn destinations(&self) -> Vec<&str> {
        let mut found: Vec<&str> = match self {
            ConfigEntry::Resolver(entry) => {
                let failovers = entry.failover.values();
                let targets = failovers
                    .clone()
                    .flat_map(|failover| &failover.targets)
                    .map(|target| &*target.service);
                let redirect = entry.redirect.iter().map(|redirect| &*redirect.service);
                failovers
                    .map(|failover| &*failover.service)
                    .chain(targets)
                    .chain(redirect)
                    .collect()
            }
            ConfigEntry::Splitter(entry) => {
                entry.splits.iter().map(|split| &*split.service).collect()
            }
            ConfigEntry::Router(entry) => {
                let destinations = entry
                    .routes
                    .iter()
                    .filter_map(|route| route.destination.as_ref());
                destinations
                    .map(|destination| &*destination.service)
                    .collect()
            }
            ConfigEntry::Defaults(_) | ConfigEntry::Intentions(_) | ConfigEntry::Opaque(_) => {
                Vec::new()
            }
        };
        // An empty name means the service itself.
        found.retain(|service| !service.is_empty() && !service.eq_ignore_ascii_case(self.name()));
        found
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
    fields.retain(|spelt, value| {
        let same = is_same_field(spelt, name);
        if same {
            taken = Some(value.take());
        }
        !same
    });
    taken
}

impl Serialize for ConfigEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "PascalCase")]
        struct Kinded<'a, T> {
            kind: &'static str,
            #[serde(flatten)]
            entry: &'a T,
        }
        let kind = self.kind().as_str();
        match self {
            ConfigEntry::Defaults(entry) => Kinded {
                kind,
                entry: &**entry,
            }
            .serialize(serializer),
            ConfigEntry::Resolver(entry) => Kinded {
                kind,
                entry: &**entry,
            }
            .serialize(serializer),
            ConfigEntry::Splitter(entry) => Kinded { kind, entry }.serialize(serializer),
            ConfigEntry::Router(entry) => Kinded { kind, entry }.serialize(serializer),
            ConfigEntry::Intentions(entry) => Kinded {
                kind,
                entry: &**entry,
            }
            .serialize(serializer),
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
