//! The most expensive bodies of all writes, with and without a right, at a leader that must stay
//! the leader.

use callboard_tests::http::{Connection, Http, Reply};
use callboard_tests::member::{LONG, Member, RECOVERY, has_settled_voters, text};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::wait;
use serde_json::{Value, json};

/// With a right, these are meant to end the leadership, or the token of the test.
const ENDING: [&str; 3] = [
    "/v1/agent/leave",
    "/v1/operator/raft/transfer-leader",
    "/v1/acl/logout",
];
/// It compiles to nearly the largest accepted size.
const PATTERN: &str = r"\w{9}";

fn many(count: usize, one: impl Fn(usize) -> Value) -> Value {
    (0..count).map(one).collect()
}

fn router(patterns: usize) -> Value {
    let routes = many(
        patterns,
        |at| json!({"Match": {"HTTP": {"PathRegex": format!("/{at}{PATTERN}")}}}),
    );
    json!({"Kind": "service-router", "Name": "web", "Routes": routes})
}

/// A valid body, for the routes that do more with it than to decode it.
fn valid_body(method: &str, path: &str) -> Option<Value> {
    let checks = |name: &str| {
        many(60, |at| {
            json!({
                "CheckID": format!("{name}{at}"),
                "Name": "c",
                "TTL": "1h",
                "Notes": "n".repeat(4000),
            })
        })
    };
    let permissions = many(
        100,
        |_| json!({"Action": "allow", "HTTP": {"PathRegex": PATTERN}}),
    );
    let rules: Vec<_> = (0..4096)
        .map(|at| format!(r#"key_prefix "{at:064}" {{ policy = "read" }}"#))
        .collect();
    Some(match (method, path) {
        ("PUT", "/v1/config") => router(128),
        ("PUT", "/v1/connect/intentions/exact") => json!({"Permissions": permissions}),
        ("PUT", "/v1/acl/policy") => json!({"Name": "large", "Rules": rules.join("\n")}),
        ("PUT", "/v1/acl/token") => {
            json!({"ServiceIdentities": many(256, |at| json!({"ServiceName": format!("s{at}")}))})
        }
        ("PUT", "/v1/agent/service/register") => json!({"Name": "large", "Checks": checks("a")}),
        ("PUT", "/v1/catalog/register") => {
            json!({"Node": "large", "Address": "large", "Checks": checks("b")})
        }
        ("PUT", "/v1/txn") => many(64, |at| {
            json!({
                "KV": {"Verb": "set", "Key": format!("k{at}"), "Value": "AAAA".repeat(2000)},
            })
        }),
        ("POST", "/v1/query") => {
            json!({
                "Name": "q",
                "Service": {"Service": "web"},
                "Template": {"Type": "name_prefix_match", "Regexp": r"\w{4}"},
            })
        }
        _ => return None,
    })
}

fn send(http: Http, token: &str, method: &str, path: &str, body: &str) -> Reply {
    let mut connection = Connection::open(http.address)
        .and_then(|open| open.timeout(10 * LONG))
        .expect("the server listens");
    let ends = if path.ends_with("/exact") {
        "&source=a&destination=web"
    } else {
        ""
    };
    connection
        .request(
            method,
            &format!("{path}?token={token}{ends}"),
            body.as_bytes(),
        )
        .expect("the server responds")
}

#[test]
#[ignore = "slow: cargo verify"]
fn no_write_deposes_the_leader() {
    let directory = tempfile::tempdir().unwrap();
    let tokens = json!({"initial_management": MANAGEMENT, "agent_recovery": RECOVERY});
    let settings =
        json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}}).to_string();
    let start = |name, flags: &[&str]| Member::configured(name, directory.path(), flags, &settings);
    let leader = start("s1", &["-server", "-bootstrap"]);
    let admin = leader.http.with_token(MANAGEMENT);
    let read = |path| {
        Some(admin.get(path))
            .filter(|reply| reply.status == 200)
            .map(|reply| reply.json())
    };
    let own = wait::until("the management token exists", LONG, || {
        read("/v1/agent/self")
    });
    let join = format!("127.0.0.1:{}", own["Member"]["Port"]);
    let _followers = ["s2", "s3"].map(|name| start(name, &["-server", "-retry-join", &join]));
    wait::until_true("three voters", 2 * LONG, || {
        read("/v1/operator/autopilot/health").is_some_and(|health| has_settled_voters(&health, 3))
    });
    let term = || text(&read("/v1/agent/self").unwrap()["Stats"]["raft"]["term"]);
    let first_term = term();
    _ = admin
        .put_json(
            "/v1/config",
            &json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
        )
        .ok();

    // More requests at once than a small server has threads.
    let too_large = router(1000).to_string();
    std::thread::scope(|scope| {
        for (token, refusal) in [
            ("", "Permission denied"),
            (MANAGEMENT, "too large together"),
        ]
        .repeat(2)
        {
            let body = &too_large;
            scope.spawn(move || {
                assert!(
                    send(admin, token, "PUT", "/v1/config", body)
                        .text()
                        .contains(refusal)
                );
            });
        }
    });
    assert_eq!(term(), first_term, "after the large routers");
    let document = read("/v1/openapi.json").unwrap();
    assert_eq!(term(), first_term, "after generating the OpenAPI document");
    let most_values = json!({"Meta": many(170_000, |_| json!({}))}).to_string();
    for (path, methods) in document["paths"].as_object().unwrap() {
        // The argument is valid as a name, and as an address to join.
        let path = &path
            .split_once('{')
            .map_or(path.clone(), |(start, _)| format!("{start}{join}"));
        for method in methods
            .as_object()
            .unwrap()
            .keys()
            .filter(|method| *method != "get")
        {
            let method = &method.to_uppercase();
            let valid = valid_body(method, path).map(|body| body.to_string());
            for token in ["", MANAGEMENT]
                .into_iter()
                .filter(|token| token.is_empty() || !ENDING.contains(&&**path))
            {
                _ = send(admin, token, method, path, &most_values);
                if let Some(body) = &valid {
                    let reply = send(admin, token, method, path, body);
                    assert_eq!(
                        reply.status == 200,
                        token == MANAGEMENT,
                        "{method} {path}: {:.200}",
                        reply.text()
                    );
                }
            }
            assert_eq!(term(), first_term, "after {method} {path}");
        }
    }
}
