//! Writes and deletes one config entry. A condition that fails is a [`Kind::Conflict`].

use serde_json::Value;

use crate::client::{Api, Target, decode};
use crate::error::{Failure, Kind};

/// The path of an entry.
pub(super) fn entry_path(kind: &str, name: &str) -> Target {
    Target::of(&format!("/v1/config/{kind}/"), name)
}

pub(super) async fn write(
    api: &Api,
    kind: &str,
    name: &str,
    entry: &Value,
    cas: Option<u64>,
) -> Result<(), Failure> {
    let doing = format!("Error writing config entry {kind}/{name}");
    let target = with_condition(Target::new("/v1/config"), cas);

    match decode(&doing, &api.put_json(&doing, target, entry).await?)? {
        Value::Bool(true) => Ok(()),
        _ => Err(conflict(&doing)),
    }
}

pub(super) async fn delete(
    api: &Api,
    kind: &str,
    name: &str,
    cas: Option<u64>,
) -> Result<(), Failure> {
    let doing = format!("Error deleting config entry {kind}/{name}");
    let target = with_condition(entry_path(kind, name), cas);

    // A condition that fails is no error status: the body says `false`.
    if api.delete(&doing, target).await?.body.starts_with(b"false") {
        return Err(conflict(&doing));
    }
    Ok(())
}

fn with_condition(target: Target, cas: Option<u64>) -> Target {
    match cas {
        Some(index) => target.parameter("cas", index),
        None => target,
    }
}

fn conflict(doing: &str) -> Failure {
    Failure::new(Kind::Conflict, format!("{doing}: CAS failed"))
}
