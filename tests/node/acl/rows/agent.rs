//! The rows for the agent, sessions and events.

use super::needs::Needs::{DeniedOnly, KnownToken, Read, ReadInvalid, Rows, Write, WriteInvalid};
use super::needs::Row;

const WEB: &str = r#"{"Name": "web", "Port": 80, "Check": {"TTL": "1h", "CheckID": "web-ttl"}}"#;

pub(super) const ROWS: &[Row] = &[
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
];
