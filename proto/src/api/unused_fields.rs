//! Fields that Consul or its clients know and that have no effect on a request. Clients often send
//! a whole row as they read it. Such a field is not a mistake, so it is neither refused nor
//! reported as unknown.

use super::newer_fields::is_same_field;

/// The fields of any object. `decode` has refused a namespace or partition other than the default
/// one.
const EVERYWHERE: &[&str] = &["Namespace", "Partition", "WriteRequest"];
const INDEXES: &[&str] = &["CreateIndex", "ModifyIndex"];

// The fields of single request types, in addition to `INDEXES`.
const CATALOG_SERVICE: &[&str] = &[
    "AI",
    "ContentHash",
    "Datacenter",
    "ProxyDestination",
    "Slot",
];
const CATALOG_CHECK: &[&str] = &[
    "ExposedPort",
    "Interval",
    "PeerName",
    "ServiceName",
    "ServiceTags",
    "Timeout",
];
const TXN_SESSION: &[&str] = &[
    "Behavior",
    "Checks",
    "LockDelay",
    "Name",
    "Node",
    "NodeChecks",
    "ServiceChecks",
    "TTL",
];

/// The fields of a check's definition.
const CHECK: &[&str] = &[
    "DeregisterCriticalServiceAfterDuration",
    "IntervalDuration",
    "ScriptArgs",
    "SessionName",
    "TimeoutDuration",
];

/// Returns whether `name` is such a field of the request type named `structure`.
pub(super) fn contains(structure: &str, name: &str) -> bool {
    let lists: &[&[&str]] = match structure {
        "DeregisterRequest" => &[&["Address", "Token"]],
        "RegisterRequest" | "TxnNode" => &[INDEXES, &["PeerName"]],
        "QueryDefinition" => &[INDEXES],
        "CatalogServiceRequest" => &[INDEXES, CATALOG_SERVICE],
        "CatalogCheckRequest" => &[INDEXES, CATALOG_CHECK],
        "CheckRequest" => &[CHECK],
        "SessionRequest" => &[INDEXES, &["ID"]],
        "TxnSession" => &[INDEXES, TXN_SESSION],
        _ => &[],
    };

    lists
        .iter()
        .copied()
        .flatten()
        .chain(EVERYWHERE)
        .any(|unused| is_same_field(unused, name))
}
