//! A response that is made from an earlier one and the changed rows equals one that is encoded as a
//! whole, for every caller. With `?pretty`, a response is always encoded as a whole.

use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use serde_json::{Value, json};

const STEPS: u32 = 400;
/// Their order differs with their case, and one is the beginning of others.
const NODES: [&str; 6] = ["a", "a-1", "B", "b", "c", "Hidden"];
const PATHS: [&str; 4] = [
    "/v1/health/service/web?stale",
    "/v1/health/service/web?passing&slots",
    "/v1/health/service/web?tag=blue&filter=Service.Port%20!=%202",
    "/v1/config/service-defaults?with-releases",
];

/// Returns the secret of a new token that may read all services and nodes, and has further rules.
fn token(http: Http, name: &str, rules: &str) -> String {
    let all = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let policy = json!({"Name": name, "Rules": format!("{all} {rules}")});
    http.put_json("/v1/acl/policy", &policy);
    let token = http.put_json("/v1/acl/token", &json!({"Policies": [{"Name": name}]}));
    let secret = &token.json()["SecretID"];
    secret.as_str().expect("a token has a secret").to_owned()
}

fn registration(node: &str, id: &str, random: &mut fastrand::Rng) -> Value {
    let service = if random.u8(..8) == 0 { "other" } else { "web" };
    let tag = ["blue", "green"][random.usize(..2)];
    let status = ["passing", "critical"][random.usize(..2)];
    // Only a caller that may write the service sees the header.
    let definition = json!({
        "HTTP": "http://127.0.0.1:1/", "Interval": "1h", "Header": {"Authorization": ["secret"]},
    });
    json!({
        "Node": node, "Address": "127.0.0.1",
        "Service": {"ID": id, "Service": service, "Port": random.u16(1..4), "Tags": [tag]},
        "Check": {
            "CheckID": id, "Name": id, "ServiceID": id, "Status": status,
            "Definition": if id == "web-0" { definition } else { Value::Null },
        },
    })
}

fn change(http: Http, random: &mut fastrand::Rng) {
    let node = NODES[random.usize(..NODES.len())];
    let id = format!("web-{}", random.u8(..3));
    match random.u8(..20) {
        0..10 => http.put_json("/v1/catalog/register", &registration(node, &id, random)),
        10..14 => {
            let instance = json!({"Node": node, "ServiceID": id});
            http.put_json("/v1/catalog/deregister", &instance)
        }
        14..16 => http.put_json("/v1/catalog/deregister", &json!({"Node": node})),
        16..19 => {
            let entry = json!({"Kind": "service-defaults", "Name": node, "Meta": {"id": id}});
            http.put_json("/v1/config", &entry)
        }
        _ => {
            let path = format!("/v1/config/service-defaults/{node}");
            http.delete(&path).ok()
        }
    };
}

/// The rows, and whether permissions have left any out.
fn read(http: Http, token: &str, path: &str) -> (Value, bool) {
    let reply = http.request_as(Some(token), "GET", path, b"");
    let reply = reply.expect("the node responds").ok();
    let is_filtered = reply.header("X-Consul-Results-Filtered-By-ACLs") == Some("true");
    (reply.json(), is_filtered)
}

#[test]
fn an_updated_response_equals_one_that_is_encoded_as_a_whole() {
    let mut random = fastrand::Rng::with_seed(callboard_tests::seed::seed());
    let folder = tempfile::tempdir().expect("creating a directory succeeds");
    let node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
    let http = node.http.with_token(MANAGEMENT);
    let hiding = r#"node "Hidden" { policy = "deny" } service "Hidden" { policy = "deny" }"#;
    let tokens = [
        MANAGEMENT.to_owned(),
        token(http, "reader", ""),
        token(http, "writer", r#"service "web" { policy = "write" }"#),
        token(http, "limited", hiding),
    ];

    for step in 0..STEPS {
        change(http, &mut random);

        // The first reader after a change updates the response of another caller.
        for _ in 0..3 {
            let token = &tokens[random.usize(..tokens.len())];
            let path = PATHS[random.usize(..PATHS.len())];
            let whole = read(http, token, &format!("{path}&pretty"));
            assert_eq!(read(http, token, path), whole, "{path} at step {step}");
        }
    }
}
