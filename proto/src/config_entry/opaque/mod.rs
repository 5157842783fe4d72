//! The kinds of entries that no client here follows, but that are stored, shown and validated:
//! gateways and their routes, certificates and keys, the mesh as a whole, exported services,
//! defaults of all proxies.
//!
//! Known fields are converted to the spelling of responses (`canonical`), unknown ones are refused,
//! and obvious mistakes are reported (`valid`). The values of free fields are stored as written.

mod canonical;
mod fields;
mod valid;

use serde_json::{Map, Value};

pub(super) use canonical::{ShapeError, canonical};
pub(super) use valid::validate;

use super::kind::EntryKind;

/// Adds the fields that responses always have: clients of an ingress gateway read its three limits
/// without a check.
pub(super) fn normalise(kind: EntryKind, fields: &mut Map<String, Value>) {
    if let (EntryKind::IngressGateway, Some(Value::Object(defaults))) =
        (kind, fields.get_mut("Defaults"))
    {
        for limit in [
            "MaxConnections",
            "MaxPendingRequests",
            "MaxConcurrentRequests",
        ] {
            defaults.entry(limit).or_insert(Value::from(0));
        }
    }
}
