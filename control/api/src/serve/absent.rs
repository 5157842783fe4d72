//! The endpoints of Consul that Callboard lacks, with the reason. A plain 404 would look like a
//! mistyped path.

const ENTERPRISE: &str = "part of Consul Enterprise";
const PEERING: &str = "cluster peering is not supported";

/// Path prefixes, each with the reason why it is not supported.
const ABSENT: [(&str, &str); 11] = [
    (
        "/v1/acl/oidc/",
        "logins by OIDC are not supported; use an auth method of type jwt",
    ),
    (
        "/v1/agent/metrics/certificates",
        "this list of certificates is not supported; `callboard status` warns before one expires",
    ),
    ("/v1/namespace", ENTERPRISE),
    ("/v1/operator/area", ENTERPRISE),
    ("/v1/operator/audit-hash", ENTERPRISE),
    ("/v1/operator/license", ENTERPRISE),
    ("/v1/operator/segment", ENTERPRISE),
    ("/v1/operator/utilization", ENTERPRISE),
    ("/v1/partition", ENTERPRISE),
    ("/v1/peering/", PEERING),
    (
        "/v1/internal/federation-state",
        "mesh gateways are not supported",
    ),
];

/// Why a path of Consul's API is unknown here; `None` if Consul does not have it either.
pub(crate) fn reason(path: &str) -> Option<&'static str> {
    ABSENT
        .iter()
        .find(|(start, _)| path.starts_with(start))
        .map(|(_, why)| *why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_consul_have_a_reason() {
        for (path, why) in [
            ("/v1/namespaces", Some(ENTERPRISE)),
            ("/v1/namespace/team-b", Some(ENTERPRISE)),
            ("/v1/peering/token", Some(PEERING)),
            ("/v1/nope", None),
        ] {
            assert_eq!(reason(path), why, "{path}");
        }
    }
}
