//! The rows for config entries, the mesh, transactions and queries.

use super::needs::Needs::{KnownToken, Read, Rows, Transaction, Write, WriteInvalid};
use super::needs::Row;

pub(super) const ROWS: &[Row] = &[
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
        "POST",
        "/v1/config-plan",
        r#"[{"Kind": "service-defaults", "Name": "web"}]"#,
        Read(r#"'service:read' on "web""#),
    ),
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
];
