//! The rows for keys, the catalog and traffic.

use super::needs::Needs::{KnownToken, Nothing, Read, Rows, Write, WriteInvalid};
use super::needs::Row;

const COORDINATE: &str = r#"{"Node": "n1", "Coord": {"Vec": [0, 0, 0, 0, 0, 0, 0, 0], "Error": 1, "Adjustment": 0, "Height": 1e-5}}"#;

const TRAFFIC: &str = r#"{"Caller": "web", "Process": "p", "PeriodMs": 5000,
    "Services": [{"Service": "web", "Calls": 5}, {"Service": "db", "Calls": 5}]}"#;

pub(super) const ROWS: &[Row] = &[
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
    // What edges share for ACME. It has private keys, so reading needs the right to write.
    (
        "PUT",
        "/v1/acme/state/web?cas=0",
        "{}",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "GET",
        "/v1/acme/state/web",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "PUT",
        "/v1/acme/row/web",
        r#"{"Directory": "ca", "Row": {"Host": ["a.test", {"RetryAt": 1}]}}"#,
        Write(r#"'service:write' on "web""#),
    ),
    (
        "GET",
        "/v1/acme/challenges/web",
        "",
        Read(r#"'service:read' on "web""#),
    ),
    (
        "PUT",
        "/v1/acme/renew/web?host=a.test",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    (
        "DELETE",
        "/v1/acme/state/web",
        "",
        Write(r#"'service:write' on "web""#),
    ),
    // The site. A host needs no permission for its own part, but its node identity.
    (
        "PUT",
        "/v1/site/file/dc1?cas=0",
        r#"{"Text": "hosts.h1 = '::1'"}"#,
        Write("'site:write'"),
    ),
    ("GET", "/v1/site/file/dc1", "", Read("'site:read'")),
    ("GET", "/v1/site/host/dc1?host=h1", "", Write("'acl:write'")),
    (
        "PUT",
        "/v1/site/host/dc1?host=h1",
        "{}",
        Write("'acl:write'"),
    ),
    (
        "POST",
        "/v1/site/invitation/dc1?host=h1",
        "",
        Write("'acl:write'"),
    ),
    ("GET", "/v1/site/status/dc1", "", KnownToken),
    // Traffic summaries.
    (
        "PUT",
        "/v1/traffic",
        TRAFFIC,
        Write(r#"'service:write' on "web""#),
    ),
    ("GET", "/v1/enforcement", "", KnownToken),
    ("GET", "/v1/xds/rejections", "", KnownToken),
    ("GET", "/v1/status/problems", "", KnownToken),
    ("GET", "/v1/status/services", "", KnownToken),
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
];
