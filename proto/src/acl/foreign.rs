//! The parts of a policy that Consul without Enterprise ignores.

use serde_json::{Map, Value};

use super::resource::Resource;

/// Removes these parts, adds their names to `ignored`, and returns the blocks of the namespace and
/// the partition `default`. An unknown part that denies may be misspelt, so it stays for the parser
/// to refuse.
pub(super) fn remove(policy: &mut Value, ignored: &mut Vec<String>) -> Vec<Value> {
    let mut scopes = Vec::new();
    let Some(kinds) = policy.as_object_mut() else {
        return scopes;
    };
    kinds.retain(|kind, value| {
        let word = kind.strip_suffix("_prefix").unwrap_or(kind);
        let is_known = |resource: Resource| {
            resource != Resource::Intention && (resource.is_named() || word == kind)
        };
        if Resource::from_word(word).is_some_and(is_known) {
            blocks(value).for_each(|(_, block)| remove_fields(word, block, ignored));
            return true;
        }
        if matches!(word, "namespace" | "partition") {
            let is_default = |name: &str| {
                if word == kind {
                    name == "default"
                } else {
                    "default".starts_with(name)
                }
            };
            for (_, block) in blocks(value).filter(|(name, _)| is_default(name)) {
                block.remove("policy");
                scopes.push(Value::Object(std::mem::take(block)));
            }
        } else if denies(value) {
            return true;
        }
        ignored.push(kind.clone());
        false
    });
    scopes
}

fn remove_fields(kind: &str, block: &mut Map<String, Value>, ignored: &mut Vec<String>) {
    if block.contains_key("sentinel") && block.get("policy").is_some_and(|policy| policy == "write")
    {
        block["policy"] = if kind == "key" { "list" } else { "read" }.into();
    }
    block.retain(|field, value| {
        let stays =
            field == "policy" || (field == "intentions" && kind == "service") || denies(value);
        if !stays {
            ignored.push(format!("{kind}.{field}"));
        }
        stays
    });
}

/// The blocks of one kind with their labels.
fn blocks(value: &mut Value) -> impl Iterator<Item = (&String, &mut Map<String, Value>)> {
    objects(value)
        .flatten()
        .flat_map(|(label, value)| objects(value).map(move |block| (label, block)))
}

fn objects(value: &mut Value) -> impl Iterator<Item = &mut Map<String, Value>> {
    let all = match value {
        Value::Array(values) => values,
        value => std::slice::from_mut(value),
    };
    all.iter_mut().filter_map(Value::as_object_mut)
}

fn denies(value: &Value) -> bool {
    match value {
        Value::Array(values) => values.iter().any(denies),
        Value::Object(fields) => fields.values().any(denies),
        value => value == "deny",
    }
}
