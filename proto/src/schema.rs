//! JSON schemas of types with a hand-written serialization. All others derive theirs.
//!
//! Behind the feature `schema`, for the control node's OpenAPI description.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use crate::api::config::ConfigShown;
use crate::api::decode::Ignored;
use crate::api::kv::Base64;
use crate::api::session::LockDelay;
use crate::config_entry::{ConfigEntry, EntryKind};
use crate::coordinate::{Coordinate, Written};
use crate::duration::GoDuration;
use crate::text::{Map, Tags, Text};

/// Implements the schema of a type that is always inlined.
macro_rules! inline {
    ($type:ty, $name:literal, $schema:tt) => {
        impl JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                $name.into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!($schema)
            }
        }
    };
}

/// Adds a field that the type maps to its other fields.
fn add(schema: &mut Schema, name: &str, field: serde_json::Value) {
    if let Some(fields) = schema
        .get_mut("properties")
        .and_then(serde_json::Value::as_object_mut)
    {
        fields.insert(name.to_owned(), field);
    }
}

/// Adds `Locality`, which becomes metadata.
pub(crate) fn with_locality(schema: &mut Schema) {
    let text = serde_json::json!({"type": "string"});
    let field = serde_json::json!({
        "type": ["object", "null"],
        "description": "Stored as the metadata region and zone",
        "properties": {"Region": text, "Zone": text},
    });
    add(schema, "Locality", field);
}

/// Adds `Ports` and `Locality`, which become the port and metadata.
pub(crate) fn with_ports_and_locality(schema: &mut Schema) {
    with_ports(schema);
    with_locality(schema);
}

pub(crate) fn with_ports(schema: &mut Schema) {
    add(schema, "Ports", ports());
}

pub(crate) fn with_service_ports(schema: &mut Schema) {
    add(schema, "ServicePorts", ports());
}

fn ports() -> serde_json::Value {
    let port = serde_json::json!({"type": "integer", "minimum": 0, "maximum": 65535});
    let properties = serde_json::json!({
        "Name": {"type": "string"},
        "Port": port,
        "Default": {"type": "boolean"},
    });
    serde_json::json!({
        "type": ["array", "null"],
        "description": "Named ports, of which one is the default; stored as the metadata \
                        callboard-ports",
        "items": {"type": "object", "properties": properties},
    })
}

inline!(GoDuration, "Duration", {
    "type": "string",
    "description": "A duration in Go's notation, such as 10s or 1m30s; in requests also a number \
                    of nanoseconds"
});
inline!(LockDelay, "LockDelay", {
    "type": ["string", "integer"],
    "description": "A duration; a number means seconds below 1000, and nanoseconds from 1000 on"
});
inline!(Base64, "Base64", { "type": ["string", "null"], "contentEncoding": "base64" });
inline!(Ignored, "Ignored", { "description": "Accepted and ignored" });

impl JsonSchema for Coordinate {
    fn schema_name() -> Cow<'static, str> {
        Written::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        Written::json_schema(generator)
    }
}

impl<V: JsonSchema> JsonSchema for Map<V> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        format!("MapOf{}", V::schema_name()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "object", "additionalProperties": generator.subschema_for::<V>()})
    }
}

impl JsonSchema for Tags {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Tags".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        <Vec<Text>>::json_schema(generator)
    }
}

/// The common fields of config entries; the rest depends on the kind.
fn entry(required: &[&str]) -> Schema {
    let kinds: Vec<&str> = EntryKind::ALL.iter().map(|kind| kind.as_str()).collect();
    json_schema!({
        "type": "object",
        "properties": {
            "Kind": {"type": "string", "enum": kinds},
            "Name": {"type": "string"},
            "CreateIndex": {"type": "integer", "minimum": 0},
            "ModifyIndex": {"type": "integer", "minimum": 0},
        },
        "required": required,
    })
}

impl JsonSchema for ConfigEntry {
    fn schema_name() -> Cow<'static, str> {
        "ConfigEntry".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        entry(&["Kind", "Name"])
    }
}

impl JsonSchema for ConfigShown {
    fn schema_name() -> Cow<'static, str> {
        "ConfigShown".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        entry(&["Kind", "Name", "CreateIndex", "ModifyIndex"])
    }
}
