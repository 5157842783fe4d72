//! Fetches the possible values of an argument from the agent that the unfinished command would
//! contact.

use std::time::Duration;

use clap::{Args as _, Command, FromArgMatches as _};
use serde_json::Value;

use super::position::Position;
use crate::client::{ClientFlags, Target};

/// How long a key press may wait for the agent.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Fetches the names for a position. Returns none after an error: a message would disturb the line,
/// and the command itself reports it.
pub(super) async fn live(position: &Position<'_>) -> Vec<String> {
    let mut names = Vec::new();
    if let Some((target, fields)) = source(position)
        && let Some(api) = client(position).and_then(|flags| flags.api().ok())
        && let Ok(Ok(answer)) = tokio::time::timeout(TIMEOUT, api.json::<Value>("", target)).await
    {
        collect(&answer, fields, &mut names);
    }
    names
}

/// Chooses where shell completion finds the names for the argument at the cursor: the request to
/// send, and the fields that lead to the names in its response. `None` if the cluster has no names
/// to offer for that argument.
fn source(position: &Position<'_>) -> Option<(Target, &'static [&'static str])> {
    // The first element is the command, and the second the id of the argument at the cursor.
    let (path, fields): (&str, &[&str]) =
        match (&position.path[..], position.argument?.get_id().as_str()) {
            (["agent" | "tls" | "init", ..], _) | ([.., "create"], "name") => return None,
            (["kv" | "watch" | "lock" | "export", ..], "key" | "prefix" | "other") => {
                let target = Target::of("/v1/kv/", &position.begun)
                    .flag("keys", true)
                    .parameter("separator", "/");
                return Some((target, &[]));
            }
            (["config", ..], "name") => {
                let (_, kind) = position.flags.iter().find(|(name, _)| *name == "kind")?;
                return Some((Target::of("/v1/config/", kind), &["Name"]));
            }
            // In these, the argument is the id of an instance on the agent, not the name of a service.
            (["maint"], "service") | (["services", "deregister"], "id") | (_, "sidecar_for") => {
                ("/v1/agent/services", &[])
            }
            (_, "service" | "caller") | (["intention", ..], "source" | "destination") => {
                ("/v1/catalog/services", &[])
            }
            (_, "instance") => ("/v1/internal/ui/nodes", &["Services", "ID"]),
            (_, "node" | "near") | (["rtt"], "from" | "to") => ("/v1/catalog/nodes", &["Node"]),
            (_, "check") => ("/v1/health/state/any", &["CheckID"]),
            (_, "session") | (["session", ..], "id") => ("/v1/session/list", &["ID"]),
            (_, "policy_name" | "append_policy_name") | (["acl", "policy", _], "name") => {
                ("/v1/acl/policies", &["Name"])
            }
            (_, "role_name") | (["acl", "role", _], "name") => ("/v1/acl/roles", &["Name"]),
            (_, "accessor_id") => ("/v1/acl/tokens", &["AccessorID"]),
            _ => return None,
        };
    Some((Target::new(path), fields))
}

fn client(position: &Position<'_>) -> Option<ClientFlags> {
    let command = ClientFlags::augment_args(
        Command::new("client")
            .no_binary_name(true)
            .args_override_self(true),
    );
    let is_known = |name: &str| {
        command
            .get_arguments()
            .any(|flag| flag.get_long() == Some(name))
    };
    let flags = position.flags.iter().filter(|(name, _)| is_known(name));
    let words: Vec<String> = flags
        .map(|(name, value)| format!("--{name}={value}"))
        .collect();
    ClientFlags::from_arg_matches(&command.try_get_matches_from(words).ok()?).ok()
}

/// Follows `fields` through lists and objects. At their end are names, or an object with names as
/// its keys.
fn collect(value: &Value, fields: &[&str], names: &mut Vec<String>) {
    match (value, fields) {
        (Value::Array(rows), _) => rows.iter().for_each(|row| collect(row, fields, names)),
        (_, [field, rest @ ..]) => collect(&value[field], rest, names),
        (Value::Object(map), []) => names.extend(map.keys().cloned()),
        (_, []) => names.extend(value.as_str().map(str::to_owned)),
    }
}
