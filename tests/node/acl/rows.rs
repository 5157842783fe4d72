//! The permission table: every operation with the permission that it needs.
//!
//! `matrix` sends the requests in this order, each with every kind of token.

/// The permission that a request needs, and the response without it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Needs {
    /// No permission; the token is not checked.
    Nothing,
    /// No permission, but an unknown token is refused.
    KnownToken,
    /// A read permission; without it, 403 with its name.
    Read(&'static str),
    /// A write permission; without it, 403 with its name.
    Write(&'static str),
    /// As `Read`, but the request is invalid and fails for an allowed caller, too.
    ReadInvalid(&'static str),
    /// As `Write`, but the request is invalid and fails for an allowed caller, too.
    WriteInvalid(&'static str),
    /// A write permission inside a transaction; without it, 409 with its name.
    Transaction(&'static str),
    /// A permission that is tested only without it: an allowed request would never end, or would
    /// stop the node.
    DeniedOnly(&'static str),
    /// A read permission for each row: the response contains the first text and must not contain
    /// the second.
    Rows(&'static str, &'static str),
}

impl Needs {
    /// The text in the column "Needs".
    pub(crate) fn describe(self) -> String {
        match self {
            Nothing => "nothing".to_owned(),
            KnownToken => "no permission, but a known token or none".to_owned(),
            Write("on \"") => "'service:write' on the old and the new service name".to_owned(),
            Read(right) | Write(right) | ReadInvalid(right) | WriteInvalid(right)
            | Transaction(right) | DeniedOnly(right) => right.replace('\\', ""),
            Rows("[]", _) => "read permission for each row; no row is readable here".to_owned(),
            Rows(shown, hidden) => {
                format!("read permission for each row: {shown} is readable, {hidden} is not")
            }
        }
    }
}

use Needs::{
    DeniedOnly, KnownToken, Nothing, Read, ReadInvalid, Rows, Transaction, Write, WriteInvalid,
};

const WEB: &str = r#"{"Name": "web", "Port": 80, "Check": {"TTL": "1h", "CheckID": "web-ttl"}}"#;

const COORDINATE: &str = r#"{"Node": "n1", "Coord": {"Vec": [0, 0, 0, 0, 0, 0, 0, 0], "Error": 1, "Adjustment": 0, "Height": 1e-5}}"#;

const TRAFFIC: &str = r#"{"Caller": "web", "Process": "p", "PeriodMs": 5000,
    "Services": [{"Service": "web", "Calls": 5}, {"Service": "db", "Calls": 5}]}"#;

/// Method, path, body and permission.
pub(crate) const TABLE: &[(&str, &str, &str, Needs)] = &[
    // Keys.
    ("GET", "/v1/kv/a/1", "", Read(r#"'key:read' on "a/1""#)),
    ("GET", "/v1/kv/a/1?raw", "", Read(r#"'key:read' on "a/1""#)),
    ("GET", "/v1/kv/?recurse", "", Rows("a/1", "b/1")),
    ("GET", "/v1/kv/?keys", "", Rows("a/1", "b/1")),
    ("GET", "/v1/kv/a/?keys&separator=/", "", Rows("a/1", "b/1")),
    ("PUT", "/v1/kv/a/3", "x", Write(r#"'key:write' on "a/3""#)),
    (
        "PUT",
        "/v1/kv/a/3?cas=0",
        "x",
        Write(r#"'key:write' on "a/3""#),
    ),
    ("DELETE", "/v1/kv/a/3", "", Write(r#"'key:write' on "a/3""#)),
    (
        "DELETE",
        "/v1/kv/a/x?recurse",
        "",
        Write(r#"'key:write' on "a/x""#),
    ),
    (
        "GET",
        "/v1/history/kv/a/1",
        "",
        Read(r#"'key:read' on "a/1""#),
    ),
    ("GET", "/v1/history/kv/?deleted", "", Rows("a/3", "b/1")),
    (
        "PUT",
        "/v1/history/kv/a/3",
        "",
        Write(r#"'key:write' on "a/3""#),
    ),
    (
        "PUT",
        "/v1/history/kv/a/x?recurse",
        "",
        WriteInvalid(r#"'key:write' on "a/x""#),
    ),
    (
        "DELETE",
        "/v1/history/kv/a/3",
        "",
        Write(r#"'key:write' on "a/3""#),
    ),
    (
        "DELETE",
        "/v1/history/kv/a/x?recurse",
        "",
        Write(r#"'key:write' on "a/x""#),
    ),
    // Catalog and health. Rows without permission are left out.
    ("GET", "/v1/catalog/datacenters", "", Nothing),
    ("GET", "/v1/catalog/nodes", "", Rows(r#""n1""#, r#""n2""#)),
    (
        "GET",
        "/v1/catalog/services",
        "",
        Rows(r#""web""#, r#""db""#),
    ),
    (
        "GET",
        "/v1/catalog/service/web",
        "",
        Rows(r#""web-2""#, r#""db""#),
    ),
    ("GET", "/v1/catalog/service/db", "", Rows("[]", r#""db""#)),
    ("GET", "/v1/catalog/connect/web", "", Rows("[]", r#""db""#)),
    (
        "GET",
        "/v1/catalog/node/n1",
        "",
        Rows(r#""web-2""#, r#""consul""#),
    ),
    (
        "GET",
        "/v1/catalog/node-services/n1",
        "",
        Rows(r#""web-2""#, r#""consul""#),
    ),
    (
        "GET",
        "/v1/health/service/web",
        "",
        Rows(r#""web-2""#, r#""db""#),
    ),
    ("GET", "/v1/health/service/db", "", Rows("[]", r#""db""#)),
    ("GET", "/v1/health/connect/web", "", Rows("[]", r#""db""#)),
    (
        "GET",
        "/v1/health/node/n1",
        "",
        Rows("serfHealth", "db-check"),
    ),
    (
        "GET",
        "/v1/health/checks/web",
        "",
        Rows("web-ttl", "db-check"),
    ),
    (
        "GET",
        "/v1/health/state/any",
        "",
        Rows("web-ttl", "db-check"),
    ),
    ("GET", "/v1/health/conditions", "", KnownToken),
    (
        "GET",
        "/v1/catalog/gateway-services/web-gone",
        "",
        Rows(r#""Name":"web""#, r#""db""#),
    ),
    ("GET", "/v1/health/ingress/web", "", Rows("[]", r#""db""#)),
    (
        "GET",
        "/v1/resolve/web",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    // Operators' decisions.
    (
        "PUT",
        "/v1/decisions/maintenance/n1?instance=web-2",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/decisions/weight/n1?instance=web-2&passing=2",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    ("GET", "/v1/decisions", "", Rows(r#""web-2""#, r#""db""#)),
    (
        "DELETE",
        "/v1/decisions/maintenance/n1?instance=web-2",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "DELETE",
        "/v1/decisions/weight/n1?instance=web-2",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/decisions/maintenance/n1",
        "",
        Write(r#"'node:write' on "n1""#),
    ),
    (
        "DELETE",
        "/v1/decisions/maintenance/n1",
        "",
        Write(r#"'node:write' on "n1""#),
    ),
    // Traffic summaries.
    (
        "PUT",
        "/v1/traffic",
        TRAFFIC,
        Write(r#"'service:write' on "web""#),
    ),
    ("GET", "/v1/xds/rejections", "", KnownToken),
    ("GET", "/v1/status/problems", "", KnownToken),
    (
        "GET",
        "/v1/release/web",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    (
        "PUT",
        "/v1/release/web?abort",
        "",
        WriteInvalid(r#"'service:write' on "web""#),
    ),
    (
        "DELETE",
        "/v1/release/web",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    ("GET", "/v1/traffic", "", Rows(r#""web""#, r#""db""#)),
    (
        "GET",
        "/v1/traffic/timeline?service=web",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    (
        "GET",
        "/v1/traffic/calls?service=web",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    // Recent changes.
    ("GET", "/v1/changes", "", Rows(r#""a/1""#, r#""b/1""#)),
    ("GET", "/v1/changes/topics", "", KnownToken),
    // Endpoints of the web interface, and of cluster peering.
    (
        "GET",
        "/v1/internal/ui/nodes",
        "",
        Rows(r#""n1""#, r#""n2""#),
    ),
    (
        "GET",
        "/v1/internal/ui/node/n1",
        "",
        Rows(r#""web-2""#, r#""consul""#),
    ),
    (
        "GET",
        "/v1/internal/ui/services",
        "",
        Rows(r#""web""#, r#""db""#),
    ),
    (
        "GET",
        "/v1/internal/ui/catalog-overview",
        "",
        Rows(r#""web""#, r#""db""#),
    ),
    (
        "GET",
        "/v1/internal/ui/exported-services",
        "",
        Read("'peering:read'"),
    ),
    ("GET", "/v1/exported-services", "", Read("'peering:read'")),
    ("GET", "/v1/imported-services", "", Read("'peering:read'")),
    ("GET", "/v1/peerings", "", Read("'peering:read'")),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node": "gone", "Address": "10.0.0.4"}"#,
        Write(r#"'node:write' on "gone""#),
    ),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node": "n1", "SkipNodeUpdate": true, "Service": {"Service": "web", "ID": "web-3"}}"#,
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/catalog/deregister",
        r#"{"Node": "gone", "ServiceID": "web-gone"}"#,
        Write(r#"on "web-gone""#),
    ),
    (
        "PUT",
        "/v1/catalog/deregister",
        r#"{"Node": "gone", "CheckID": "none"}"#,
        Write(r#"'node:write' on "gone""#),
    ),
    (
        "PUT",
        "/v1/catalog/deregister",
        r#"{"Node": "gone"}"#,
        Write(r#"'node:write' on "gone""#),
    ),
    // Network coordinates.
    ("GET", "/v1/coordinate/datacenters", "", Nothing),
    (
        "PUT",
        "/v1/coordinate/update",
        COORDINATE,
        Write(r#"'node:write' on "n1""#),
    ),
    (
        "GET",
        "/v1/coordinate/nodes",
        "",
        Rows(r#""n1""#, r#""n2""#),
    ),
    (
        "GET",
        "/v1/coordinate/node/n1",
        "",
        Read(r#"'node:read' on "n1""#),
    ),
    // The agent.
    ("GET", "/v1/agent/self", "", Read(r#"'agent:read' on "n1""#)),
    ("GET", "/metrics", "", Read(r#"'agent:read' on "n1""#)),
    (
        "GET",
        "/v1/agent/dns/web",
        "",
        Read(r#"'agent:read' on "n1""#),
    ),
    ("GET", "/v1/prometheus/agents", "", KnownToken),
    ("GET", "/v1/prometheus/sidecars", "", Rows("[]", r#""db""#)),
    (
        "GET",
        "/v1/prometheus/services",
        "",
        Rows(r#""web""#, r#""db""#),
    ),
    ("GET", "/v1/agent/members", "", Rows(r#""n1""#, r#""n2""#)),
    (
        "GET",
        "/v1/agent/services",
        "",
        Rows(r#""web-2""#, r#""db""#),
    ),
    ("GET", "/v1/agent/checks", "", Rows("disk", "db-check")),
    (
        "GET",
        "/v1/agent/service/web",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    (
        "GET",
        "/v1/agent/health/service/id/web-2",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    (
        "GET",
        "/v1/agent/health/service/name/web",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    (
        "PUT",
        "/v1/agent/service/register",
        WEB,
        Write(r#"'service:write' on "web""#),
    ),
    // Must not replace an instance of another service.
    (
        "PUT",
        "/v1/agent/service/register",
        r#"{"Name": "db", "ID": "web-2"}"#,
        Write("on \""),
    ),
    (
        "PUT",
        "/v1/agent/service/maintenance/web-2?enable=true",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/agent/service/maintenance/web-2?enable=false",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/agent/maintenance?enable=true",
        "",
        Write(r#"'node:write' on "n1""#),
    ),
    (
        "PUT",
        "/v1/agent/maintenance?enable=false",
        "",
        Write(r#"'node:write' on "n1""#),
    ),
    (
        "PUT",
        "/v1/agent/check/register",
        r#"{"Name": "n", "TTL": "1h"}"#,
        Write(r#"'node:write' on "n1""#),
    ),
    (
        "PUT",
        "/v1/agent/check/register",
        r#"{"Name": "w", "TTL": "1h", "ServiceID": "web"}"#,
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/agent/check/pass/web-ttl",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/agent/check/warn/web-ttl",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/agent/check/fail/disk",
        "",
        Write(r#"'node:write' on "n1""#),
    ),
    (
        "PUT",
        "/v1/agent/check/update/web-ttl",
        r#"{"Status": "passing"}"#,
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/agent/check/deregister/old",
        "",
        Write(r#"'node:write' on "n1""#),
    ),
    (
        "PUT",
        "/v1/agent/service/deregister/web-3",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/agent/token/replication",
        r#"{"Token": ""}"#,
        Write(r#"'agent:write' on "n1""#),
    ),
    ("GET", "/v1/agent/host", "", Read("'operator:read'")),
    (
        "GET",
        "/v1/agent/metrics",
        "",
        Read(r#"'agent:read' on "n1""#),
    ),
    (
        "GET",
        "/v1/agent/metrics/stream",
        "",
        DeniedOnly(r#"'agent:read' on "n1""#),
    ),
    (
        "GET",
        "/v1/agent/monitor?loglevel=odd",
        "",
        ReadInvalid(r#"'agent:read' on "n1""#),
    ),
    (
        "GET",
        "/v1/agent/version",
        "",
        Read(r#"'agent:read' on "n1""#),
    ),
    (
        "PUT",
        "/v1/agent/certificate",
        "",
        WriteInvalid(r#"'agent:write' on "n1""#),
    ),
    (
        "PUT",
        "/v1/agent/reload",
        "",
        Write(r#"'agent:write' on "n1""#),
    ),
    (
        "PUT",
        "/v1/agent/join/127.0.0.1:1",
        "",
        WriteInvalid(r#"'agent:write' on "n1""#),
    ),
    (
        "PUT",
        "/v1/agent/force-leave/none",
        "",
        WriteInvalid("'operator:write'"),
    ),
    (
        "PUT",
        "/v1/agent/leave",
        "",
        DeniedOnly(r#"'agent:write' on "n1""#),
    ),
    // Sessions and events.
    (
        "GET",
        "/v1/session/list",
        "",
        Rows("session-n1", "session-n2"),
    ),
    (
        "GET",
        "/v1/session/node/n1",
        "",
        Rows("session-n1", "session-n2"),
    ),
    (
        "GET",
        "/v1/session/info/00000000-0000-4000-8000-000000000000",
        "",
        KnownToken,
    ),
    (
        "PUT",
        "/v1/session/create",
        "",
        Write(r#"'session:write' on "n1""#),
    ),
    (
        "PUT",
        "/v1/session/renew/{session}",
        "",
        Write(r#"'session:write' on "n1""#),
    ),
    (
        "PUT",
        "/v1/session/destroy/{session}",
        "",
        Write(r#"'session:write' on "n1""#),
    ),
    ("GET", "/v1/event/list", "", Rows(r#""web""#, r#""other""#)),
    (
        "PUT",
        "/v1/event/fire/web",
        "",
        Write(r#"'event:write' on "web""#),
    ),
    // Config entries.
    (
        "GET",
        "/v1/config/service-defaults",
        "",
        Rows(r#""web""#, r#""db""#),
    ),
    (
        "GET",
        "/v1/config/service-defaults/web",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind": "service-defaults", "Name": "web", "Protocol": "grpc"}"#,
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind": "proxy-defaults", "Name": "global"}"#,
        Write("'mesh:write'"),
    ),
    ("GET", "/v1/config/proxy-defaults/global", "", KnownToken),
    (
        "GET",
        "/v1/history/config/service-defaults/web",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    (
        "PUT",
        "/v1/history/config/service-defaults/web?version=1",
        "",
        WriteInvalid(r#"'service:write' on "web""#),
    ),
    (
        "DELETE",
        "/v1/history/config/service-defaults/web",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "DELETE",
        "/v1/config/service-defaults/web",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    // The mesh, transactions and queries.
    (
        "GET",
        "/v1/connect/ca/configuration",
        "",
        Read("'operator:read'"),
    ),
    (
        "GET",
        "/v1/agent/connect/ca/leaf/web",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/connect/ca/configuration",
        "x",
        WriteInvalid("'operator:write'"),
    ),
    ("GET", "/v1/connect/ca/roots", "", KnownToken),
    ("GET", "/v1/agent/connect/ca/roots", "", KnownToken),
    (
        "POST",
        "/v1/agent/connect/authorize",
        r#"{"Target": "web", "ClientCertURI": "spiffe://x.consul/ns/default/dc/dc1/svc/a", "ClientCertSerial": "1"}"#,
        Write(r#"'service:write' on "web""#),
    ),
    (
        "GET",
        "/v1/discovery-chain/web",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    (
        "POST",
        "/v1/discovery-chain/web",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    (
        "GET",
        "/v1/connect/intentions",
        "",
        Rows(r#""DestinationName":"web""#, r#""DestinationName":"db""#),
    ),
    (
        "GET",
        "/v1/connect/intentions/check?source=a&destination=web",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    (
        "GET",
        "/v1/connect/intentions/exact?source=a&destination=web",
        "",
        Read(r#"'intention:read' on "web""#),
    ),
    (
        "PUT",
        "/v1/connect/intentions/exact?source=b&destination=web",
        r#"{"Action": "allow"}"#,
        Write(r#"'intention:write' on "web""#),
    ),
    (
        "DELETE",
        "/v1/connect/intentions/exact?source=b&destination=web",
        "",
        Write(r#"'intention:write' on "web""#),
    ),
    (
        "POST",
        "/v1/connect/intentions",
        r#"{"SourceName": "c", "DestinationName": "web", "Action": "deny"}"#,
        Write(r#"'intention:write' on "web""#),
    ),
    (
        "GET",
        "/v1/connect/intentions/{intention}",
        "",
        Rows(r#""DestinationName":"web""#, r#""db""#),
    ),
    (
        "PUT",
        "/v1/connect/intentions/{intention}",
        r#"{"SourceName": "a", "DestinationName": "web", "Action": "deny"}"#,
        Write(r#"'intention:write' on "web""#),
    ),
    (
        "DELETE",
        "/v1/connect/intentions/{intention}",
        "",
        Write(r#"'intention:write' on "web""#),
    ),
    (
        "GET",
        "/v1/connect/intentions/match?by=destination&name=web",
        "",
        Read(r#"'intention:read' on "web""#),
    ),
    ("GET", "/v1/query", "", KnownToken),
    (
        "POST",
        "/v1/query",
        r#"{"Name": "web", "Service": {"Service": "web"}}"#,
        Write(r#"'query:write' on "web""#),
    ),
    ("GET", "/v1/query/web/execute", "", KnownToken),
    (
        "PUT",
        "/v1/query/{query}",
        r#"{"Name": "web", "Service": {"Service": "web"}}"#,
        Write(r#"'query:write' on "web""#),
    ),
    (
        "DELETE",
        "/v1/query/{query}",
        "",
        Write(r#"'query:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/txn",
        r#"[{"KV": {"Verb": "set", "Key": "a/9", "Value": "eA=="}}]"#,
        Transaction(r#"'key:write' on \"a/9\""#),
    ),
    // Operator endpoints.
    (
        "GET",
        "/v1/operator/autopilot/configuration",
        "",
        Read("'operator:read'"),
    ),
    (
        "GET",
        "/v1/operator/autopilot/health",
        "",
        Read("'operator:read'"),
    ),
    (
        "GET",
        "/v1/operator/autopilot/state",
        "",
        Read("'operator:read'"),
    ),
    (
        "PUT",
        "/v1/operator/autopilot/configuration",
        r#"{"CleanupDeadServers": true}"#,
        Write("'operator:write'"),
    ),
    (
        "GET",
        "/v1/operator/datacenters",
        "",
        Read("'operator:read'"),
    ),
    (
        "PUT",
        "/v1/operator/datacenters/promote",
        "",
        Write("'operator:write'"),
    ),
    (
        "PUT",
        "/v1/operator/datacenters/follow",
        "",
        WriteInvalid("'operator:write'"),
    ),
    (
        "PUT",
        "/v1/operator/datacenters/expel/dc9",
        "",
        WriteInvalid("'operator:write'"),
    ),
    (
        "PUT",
        "/v1/operator/datacenters/admit/dc9",
        "",
        WriteInvalid("'operator:write'"),
    ),
    ("GET", "/v1/operator/bridge", "", Read("'operator:read'")),
    (
        "GET",
        "/v1/operator/bridge/row/board",
        "",
        Write("'acl:write'"),
    ),
    (
        "PUT",
        "/v1/operator/bridge/change",
        r#""Resume""#,
        Write("'acl:write'"),
    ),
    (
        "PUT",
        "/v1/operator/bridge/errand",
        r#""ReadHosts""#,
        WriteInvalid("'acl:write'"),
    ),
    ("GET", "/v1/operator/snapshots", "", Read("'operator:read'")),
    ("GET", "/v1/operator/usage", "", Read("'operator:read'")),
    (
        "GET",
        "/v1/operator/raft/configuration",
        "",
        Read("'operator:read'"),
    ),
    (
        "DELETE",
        "/v1/operator/raft/peer?id=none",
        "",
        WriteInvalid("'operator:write'"),
    ),
    (
        "POST",
        "/v1/operator/raft/transfer-leader",
        "",
        WriteInvalid("'operator:write'"),
    ),
    (
        "GET",
        "/v1/operator/keyring",
        "",
        ReadInvalid("'keyring:read'"),
    ),
    (
        "POST",
        "/v1/operator/keyring",
        r#"{"Key": ""}"#,
        WriteInvalid("'keyring:write'"),
    ),
    (
        "PUT",
        "/v1/operator/keyring",
        r#"{"Key": ""}"#,
        WriteInvalid("'keyring:write'"),
    ),
    (
        "DELETE",
        "/v1/operator/keyring",
        r#"{"Key": ""}"#,
        WriteInvalid("'keyring:write'"),
    ),
    ("GET", "/v1/snapshot", "", Write("'acl:write'")),
    ("PUT", "/v1/snapshot", "x", WriteInvalid("'acl:write'")),
    (
        "PUT",
        "/v1/snapshot/check",
        "x",
        WriteInvalid("'acl:write'"),
    ),
    // Access control.
    ("GET", "/v1/acl/tokens", "", Read("'acl:read'")),
    (
        "GET",
        "/v1/acl/token/00000000-0000-0000-0000-000000000002",
        "",
        Read("'acl:read'"),
    ),
    ("GET", "/v1/acl/policies", "", Read("'acl:read'")),
    (
        "GET",
        "/v1/acl/policy/00000000-0000-0000-0000-000000000001",
        "",
        Read("'acl:read'"),
    ),
    (
        "GET",
        "/v1/acl/policy/name/global-management",
        "",
        Read("'acl:read'"),
    ),
    ("GET", "/v1/acl/roles", "", Read("'acl:read'")),
    ("GET", "/v1/acl/auth-methods", "", Read("'acl:read'")),
    ("GET", "/v1/acl/binding-rules", "", Read("'acl:read'")),
    ("GET", "/v1/acl/templated-policies", "", Read("'acl:read'")),
    (
        "GET",
        "/v1/acl/templated-policy/name/builtin/service",
        "",
        Read("'acl:read'"),
    ),
    (
        "POST",
        "/v1/acl/templated-policy/preview/builtin/service",
        r#"{"Name": "x"}"#,
        Read("'acl:read'"),
    ),
    ("GET", "/v1/acl/replication", "", Nothing),
    ("POST", "/v1/internal/acl/authorize", "[]", KnownToken),
    ("PUT", "/v1/acl/token", "{}", Write("'acl:write'")),
    (
        "PUT",
        "/v1/acl/policy",
        r#"{"Name": "made"}"#,
        Write("'acl:write'"),
    ),
    (
        "PUT",
        "/v1/acl/role",
        r#"{"Name": "made"}"#,
        Write("'acl:write'"),
    ),
    (
        "PUT",
        "/v1/acl/auth-method",
        r#"{"Name": "made", "Type": "oidc"}"#,
        Write("'acl:write'"),
    ),
    (
        "PUT",
        "/v1/acl/auth-method/made",
        r#"{"Type": "oidc", "Description": "d"}"#,
        Write("'acl:write'"),
    ),
    ("GET", "/v1/acl/auth-method/made", "", Read("'acl:read'")),
    (
        "PUT",
        "/v1/acl/binding-rule",
        r#"{"AuthMethod": "made", "BindType": "service", "BindName": "x"}"#,
        Write("'acl:write'"),
    ),
    (
        "GET",
        "/v1/acl/binding-rule/00000000-0000-4000-8000-000000000001",
        "",
        ReadInvalid("'acl:read'"),
    ),
    (
        "PUT",
        "/v1/acl/binding-rule/00000000-0000-4000-8000-000000000001",
        "{}",
        WriteInvalid("'acl:write'"),
    ),
    (
        "PUT",
        "/v1/acl/policy/00000000-0000-4000-8000-000000000001",
        "{}",
        WriteInvalid("'acl:write'"),
    ),
    (
        "GET",
        "/v1/acl/role/name/none",
        "",
        ReadInvalid("'acl:read'"),
    ),
    (
        "GET",
        "/v1/acl/role/00000000-0000-4000-8000-000000000001",
        "",
        ReadInvalid("'acl:read'"),
    ),
    (
        "PUT",
        "/v1/acl/role/00000000-0000-4000-8000-000000000001",
        "{}",
        WriteInvalid("'acl:write'"),
    ),
    (
        "PUT",
        "/v1/acl/token/00000000-0000-4000-8000-000000000001",
        "{}",
        WriteInvalid("'acl:write'"),
    ),
    (
        "DELETE",
        "/v1/acl/auth-method/made",
        "",
        Write("'acl:write'"),
    ),
    (
        "DELETE",
        "/v1/acl/token/00000000-0000-4000-8000-000000000001",
        "",
        Write("'acl:write'"),
    ),
    (
        "DELETE",
        "/v1/acl/policy/00000000-0000-4000-8000-000000000001",
        "",
        Write("'acl:write'"),
    ),
    (
        "DELETE",
        "/v1/acl/role/00000000-0000-4000-8000-000000000001",
        "",
        Write("'acl:write'"),
    ),
    (
        "DELETE",
        "/v1/acl/binding-rule/00000000-0000-4000-8000-000000000001",
        "",
        Write("'acl:write'"),
    ),
    // Public endpoints.
    ("GET", "/v1/status/leader", "", Nothing),
    ("GET", "/v1/status/peers", "", Nothing),
    ("GET", "/v1/status/ready", "", Nothing),
    ("GET", "/v1/openapi.json", "", Nothing),
    ("GET", "/ui/", "", Nothing),
];

/// Operations that need no permission, or whose rule does not fit the table, with the reason.
pub(crate) const EXEMPT: &[(&str, &str, &str)] = &[
    (
        "PUT",
        "/v1/acl/bootstrap",
        "allowed once, without a token: it creates the first management token",
    ),
    (
        "POST",
        "/v1/acl/login",
        "the bearer token in the body proves the identity of the caller",
    ),
    (
        "POST",
        "/v1/acl/logout",
        "deletes the caller's own token if a login created it",
    ),
    (
        "GET",
        "/v1/acl/token/self",
        "a token can always read itself",
    ),
    (
        "GET",
        "/v1/agent/presence",
        "it has an effect only through a heartbeat, which needs a permission",
    ),
];
