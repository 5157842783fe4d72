//! Invalid config entries, sessions and events: incomplete, with wrong types, unknown fields or
//! conflicting values.

use serde_json::{Value, json};

use crate::malformed::requests::{Request, invalid};

const CONFIG: &str = "/v1/config";
const SESSION: &str = "/v1/session/create";

/// Adds the requests.
#[expect(clippy::too_many_lines, reason = "a table of cases")]
pub(crate) fn add(all: &mut Vec<Request>) {
    let status_500 = |request: Request| request.with_status(&[500]);
    let entries = [
        json!({
            "Kind": "service-resolver",
            "Name": "m",
            "Subsets": {"a": {"Filter": "Service.Port == 1"}},
        }),
        json!({
            "Kind": "service-router",
            "Name": "m",
            "Routes": [{"Match": {"HTTP": {"PathPrefix": "/"}}}],
        }),
    ];
    for (path, body, error) in [
        (CONFIG, &entries[0], "Request decoding failed"),
        (CONFIG, &entries[1], "Request decoding failed"),
        (
            SESSION,
            &json!({"Name": "m", "TTL": "15s", "LockDelay": "1s"}),
            "Request decode failed",
        ),
    ] {
        let text = body.to_string();
        for cut in (1..text.len()).step_by(2) {
            all.push(invalid("PUT", path, &text.as_bytes()[..cut], error));
        }
        for garbage in ["1", "[]", "\"text\"", "{\"", "{}{}", "<xml/>", "\u{0}\u{1}"] {
            all.push(invalid("PUT", path, garbage, error));
        }
        all.push(invalid("PUT", path, vec![0xff, 0xfe, b'{'], error));
        all.push(invalid(
            "PUT",
            path,
            format!("{{\"Name\":{}", "[".repeat(100_000)),
            error,
        ));
    }
    for (kind, fields) in [
        (
            "service-resolver",
            vec![
                "Subsets",
                "ConnectTimeout",
                "LoadBalancer",
                "Redirect",
                "Failover",
                "Meta",
            ],
        ),
        ("service-splitter", vec!["Splits"]),
        ("service-router", vec!["Routes"]),
        (
            "service-defaults",
            vec!["Protocol", "MaxInboundConnections", "UpstreamConfig"],
        ),
    ] {
        for field in fields {
            for value in [json!(true), json!([[1]]), json!("x y"), json!(-1.5)] {
                // `Protocol` is the only one of these fields that accepts a string.
                if field == "Protocol" && value.is_string() {
                    continue;
                }
                let mut body = json!({"Kind": kind, "Name": "m"});
                body[field] = value;
                all.push(invalid("PUT", CONFIG, body.to_string(), field));
            }
        }
        all.push(invalid(
            "PUT",
            CONFIG,
            json!({"Kind": kind, "Name": "m", "Nope": 1}).to_string(),
            "unknown field \"Nope\"",
        ));
        all.push(status_500(invalid(
            "PUT",
            CONFIG,
            json!({"Kind": kind, "Name": ""}).to_string(),
            "Name is required",
        )));
        all.push(status_500(invalid(
            "PUT",
            CONFIG,
            json!({"Kind": kind, "Name": "x".repeat(600)}).to_string(),
            "512",
        )));
    }
    all.push(invalid(
        "PUT",
        "/v1/config?cas=x",
        entries[0].to_string(),
        "cas",
    ));
    all.push(status_500(invalid(
        "GET",
        "/v1/config/odd",
        "",
        "invalid config entry kind: odd",
    )));
    let missing = |method| invalid(method, "/v1/config/", "", "Must provide").with_status(&[404]);
    all.extend([missing("GET"), missing("DELETE")]);

    let session: [(Value, &str); 6] = [
        (json!({"TTL": "9s"}), "Invalid Session TTL"),
        (json!({"TTL": "-1s"}), "Invalid Session TTL"),
        (json!({"TTL": "soon"}), "Session TTL 'soon' invalid"),
        (
            json!({"Behavior": "vanish"}),
            "Invalid Behavior setting 'vanish'",
        ),
        (json!({"Node": "unknown"}), "Missing node registration"),
        (
            json!({"NodeChecks": ["nope"]}),
            "Missing check 'nope' registration",
        ),
    ];
    all.extend(
        session.map(|(body, error)| status_500(invalid("PUT", SESSION, body.to_string(), error))),
    );
    for (field, value) in [
        ("TTL", json!(10)),
        ("LockDelay", json!([])),
        ("NodeChecks", json!("x")),
        ("Name", json!(1)),
    ] {
        let mut body = json!({});
        body[field] = value;
        all.push(invalid("PUT", SESSION, body.to_string(), field));
    }
    let many: Vec<String> = (0..100).map(|n| format!("c{n}")).collect();
    all.push(status_500(invalid(
        "PUT",
        SESSION,
        json!({"NodeChecks": many}).to_string(),
        "at most 64",
    )));
    all.push(invalid(
        "PUT",
        "/v1/session/destroy/",
        "",
        "Missing session",
    ));
    all.push(invalid("PUT", "/v1/session/renew/", "", "Missing session"));
    all.push(
        invalid(
            "PUT",
            "/v1/session/renew/none",
            "",
            "Session id 'none' not found",
        )
        .with_status(&[404]),
    );
    all.push(status_500(invalid(
        "PUT",
        "/v1/kv/m?acquire=none",
        "x",
        "invalid session",
    )));

    all.push(invalid("PUT", "/v1/event/fire/", "x", "Missing name"));
    for filter in ["node", "service"] {
        let path = format!("/v1/event/fire/m?{filter}=%5B");
        all.push(status_500(invalid(
            "PUT",
            path,
            "x",
            format!("Invalid {filter} filter"),
        )));
    }
    all.push(status_500(invalid(
        "PUT",
        "/v1/event/fire/m?tag=x",
        "x",
        "tag filter without service filter",
    )));
    all.push(status_500(invalid(
        "PUT",
        "/v1/event/fire/m",
        vec![b'x'; 513],
        "limit of 512 bytes",
    )));
    all.push(
        invalid("PUT", "/v1/event/fire/m", vec![b'x'; 600_000], "too large").with_status(&[413]),
    );
    all.push(invalid(
        "GET",
        "/v1/event/list?index=x",
        "",
        "Invalid index",
    ));
}
