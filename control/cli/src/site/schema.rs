//! `site schema`: joins the keys of the file with those of the sidecar.

use callboard_common::site_file::{DERIVED_SETTINGS, EdgeKeys, ServiceKeys};
use callboard_proto::site::{Settings, UnitKind};
use serde_json::{Value, json};

use super::sidecar::Sidecar;
use crate::error::CommandResult;
use crate::output::print_json;

pub(super) fn print() -> CommandResult {
    let sidecar = Sidecar::find()?;
    let mut definitions = sidecar.schema["$defs"].clone();
    let mut tables = Vec::new();

    for (name, kind) in [("Service", UnitKind::Sidecar), ("Edge", UnitKind::Edge)] {
        let keys = json!({"$ref": format!("#/$defs/Site{name}")});
        let mut properties = keys_of(&sidecar, kind);
        properties["on"]["additionalProperties"] = keys.clone();
        definitions[format!("Site{name}")] = closed_table(properties);

        // The keys for one host are the same, but none of them is required.
        let whole = json!({"allOf": [keys], "required": own_schema(kind)["required"]});
        tables.push(json!({"type": "object", "additionalProperties": whole}));
    }

    let hosts = json!({
        "description": "The IP addresses of the hosts, by their names.",
        "type": "object",
        "additionalProperties": {"type": "string"},
    });
    let schema = json!({
        "$schema": sidecar.schema["$schema"],
        "title": "The site of a Callboard cluster",
        "type": "object",
        "properties": {"hosts": hosts, "services": tables[0], "edges": tables[1]},
        "required": ["hosts"],
        "additionalProperties": false,
        "$defs": definitions,
    });
    print_json(&schema).map(|()| 0)
}

/// The schemas of all keys of a service or an edge.
pub(super) fn keys_of(sidecar: &Sidecar, kind: UnitKind) -> Settings {
    let mut keys = sidecar.general_keys();
    keys.extend(sidecar.lifted_keys(kind));
    keys.retain(|key, _| !DERIVED_SETTINGS.contains(&key.as_str()));

    let own = own_schema(kind)["properties"].as_object().cloned();
    keys.extend(own.unwrap_or_default());
    keys
}

fn own_schema(kind: UnitKind) -> Value {
    match kind {
        UnitKind::Edge => schemars::schema_for!(EdgeKeys).to_value(),
        UnitKind::Sidecar | UnitKind::Sdk => schemars::schema_for!(ServiceKeys).to_value(),
    }
}

fn closed_table(properties: Settings) -> Value {
    json!({"type": "object", "properties": properties, "additionalProperties": false})
}
