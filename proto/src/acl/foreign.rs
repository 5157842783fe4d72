//! The parts of a policy that Consul without Enterprise ignores.

use serde_json::{Map, Value};

use super::resource::Resource;

/// Removes these parts from a policy, and adds their names to `ignored`.
///
/// Returns the removed blocks of the namespace and the partition `default`, because their denials
/// still apply.
pub(super) fn remove(policy: &mut Value, ignored: &mut Vec<String>) -> Vec<Value> {
    let mut default_scopes = Vec::new();
    let Some(kinds) = policy.as_object_mut() else {
        return default_scopes;
    };

    kinds.retain(|kind, value| {
        let (word, is_prefix) = match kind.strip_suffix("_prefix") {
            Some(word) => (word, true),
            None => (kind.as_str(), false),
        };
        if is_supported(word, is_prefix) {
            for (_, block) in blocks(value) {
                remove_fields(word, block, ignored);
            }
            return true;
        }

        if matches!(word, "namespace" | "partition") {
            take_default_scopes(value, is_prefix, &mut default_scopes);
        } else if denies(value) {
            // An unknown part that denies may be misspelt, so it stays for the parser to refuse.
            return true;
        }
        ignored.push(kind.clone());
        false
    });
    default_scopes
}

/// Returns whether rules can have this kind. Intentions are a field of a service's rule, and only
/// resources with names have rules for prefixes.
fn is_supported(word: &str, is_prefix: bool) -> bool {
    match Resource::from_word(word) {
        None | Some(Resource::Intention) => false,
        Some(resource) => resource.is_named() || !is_prefix,
    }
}

/// Moves the blocks of namespaces or partitions whose label covers `default` to `scopes`.
fn take_default_scopes(value: &mut Value, is_prefix: bool, scopes: &mut Vec<Value>) {
    for (label, block) in blocks(value) {
        let covers_default =
            label == "default" || (is_prefix && "default".starts_with(label.as_str()));
        if covers_default {
            // This field is about the namespace or partition itself; it is not a rule inside it.
            block.remove("policy");
            scopes.push(Value::Object(std::mem::take(block)));
        }
    }
}

/// Removes the unknown fields of one rule, except those that deny.
fn remove_fields(kind: &str, block: &mut Map<String, Value>, ignored: &mut Vec<String>) {
    // Sentinel code restricts writes and is not evaluated, so the rule must allow no write.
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

/// Returns whether the word `deny` is a value at any depth.
fn denies(value: &Value) -> bool {
    match value {
        Value::Array(values) => values.iter().any(denies),
        Value::Object(fields) => fields.values().any(denies),
        value => value == "deny",
    }
}
