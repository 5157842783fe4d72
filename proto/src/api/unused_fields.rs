//! Fields that Consul or its clients know and that have no effect on a request. Clients often send
//! a whole row as they read it. Such a field is not a mistake, so it is neither refused nor
//! reported as unknown.

use super::newer_fields::is_same_field;

/// The fields of any object. `decode` has refused a namespace or partition other than the default
/// one.
const EVERYWHERE: &[&str] = &["Namespace", "Partition", "WriteRequest"];
const INDEXES: &[&str] = &["CreateIndex", "ModifyIndex"];

/// Returns whether a request type, by its name, has such a field.
pub(super) fn contains(structure: &str, name: &str) -> bool {
    let lists: &[&[&str]] = match structure {
        "DeregisterRequest" => &[&["Address", "Token"]],
        "RegisterRequest" | "TxnNode" => &[INDEXES, &["PeerName"]],
        "QueryDefinition" => &[INDEXES],
        "CatalogServiceRequest" => &[
            INDEXES,
            &[
                "AI",
                "ContentHash",
                "Datacenter",
                "ProxyDestination",
                "Slot",
            ],
        ],
        "CatalogCheckRequest" => &[
            INDEXES,
            &[
                "ExposedPort",
                "Interval",
                "PeerName",
                "ServiceName",
                "ServiceTags",
                "Timeout",
            ],
        ],
        "CheckRequest" => &[&[
            "DeregisterCriticalServiceAfterDuration",
            "IntervalDuration",
            "ScriptArgs",
            "SessionName",
            "TimeoutDuration",
        ]],
        "SessionRequest" => &[INDEXES, &["ID"]],
        "TxnSession" => &[
            INDEXES,
            &[
                "Behavior",
                "Checks",
                "LockDelay",
                "Name",
                "Node",
                "NodeChecks",
                "ServiceChecks",
                "TTL",
            ],
        ],
        _ => &[],
    };
    lists
        .iter()
        .copied()
        .flatten()
        .chain(EVERYWHERE)
        .any(|known| is_same_field(known, name))
}
