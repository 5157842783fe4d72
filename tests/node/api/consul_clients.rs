//! What programs written for Consul rely on, beyond the recorded exchanges.

use callboard_tests::description;
use callboard_tests::dns::RecordType;
use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use serde_json::json;

/// Settings of the whole cluster.
const WITHOUT_TENANTS: [&str; 1] = ["/v1/connect/ca/configuration"];

/// Spring waits for a directory that does not exist, beside one that does, and refreshes all when
/// one wait ends.
#[test]
fn a_wait_for_a_missing_folder_ends_with_a_change_beside_it() {
    let node = Node::dev();
    let put = |key: &str, value: &str| drop(node.http.put(&format!("/v1/kv/{key}"), value).ok());
    put("config/application/a", "1");
    put("other/a", "1");
    for question in ["recurse", "keys"] {
        let path = format!("/v1/kv/config/shop,default/?{question}");
        let index = node.http.get(&path).index();
        let wait = waiting(node.http, format!("{path}&index={index}&wait=1m"));
        node.until_waiters(1);
        put("other/a", question);
        put("config/application/a", question);
        let reply = wait.join().expect("the reader ends");
        assert_eq!(
            (reply.status, reply.index() > index),
            (404, true),
            "{question}"
        );
        let changed = node.http.get("/v1/kv/config/application/a").index();
        assert_eq!(
            reply.index(),
            changed,
            "{question}: ended by the key below the shared folder"
        );
    }
}

fn waiting(http: Http, path: String) -> std::thread::JoinHandle<callboard_tests::http::Reply> {
    std::thread::spawn(move || http.get(&path))
}

/// consul-template asks again at once when a response has no index.
#[test]
fn reads_that_consul_can_block_on_have_an_index() {
    let node = Node::dev();
    for path in [
        "peerings",
        "exported-services",
        "imported-services",
        "internal/ui/exported-services",
    ] {
        let reply = node.http.get(&format!("/v1/{path}")).ok();
        assert_eq!((reply.json(), reply.index()), (json!([]), 1), "{path}");
        let wait = waiting(node.http, format!("/v1/{path}?index=1&wait=1ms"));
        assert_eq!(
            wait.join().expect("the reader ends").ok().index(),
            1,
            "{path}"
        );
    }
}

/// Another namespace or partition is refused wherever a request can name one; otherwise two teams
/// replace the objects of one another. The routes come from the API description, so that a new one
/// is included.
#[test]
fn no_route_accepts_another_namespace_or_partition() {
    let acl =
        format!("acl {{ enabled = true tokens {{ initial_management = \"{MANAGEMENT}\" }} }}");
    let node = Node::dev_with(&["-hcl", &acl]);
    let check = |method: &str, path: &str, body: &str, reason: &str| {
        let reply = node
            .http
            .request_as(Some(MANAGEMENT), method, path, body.as_bytes())
            .expect("the node responds");
        let refused = reply.status >= 400 && reply.text().contains(reason);
        assert!(
            refused,
            "{method} {path} {body}: {} {}",
            reply.status,
            reply.text()
        );
    };
    check(
        "PUT",
        "/v1/kv/a?ns=team-b",
        "x",
        "Consul Enterprise feature",
    );
    let query = node.http.request_as(
        Some(MANAGEMENT),
        "POST",
        "/v1/query",
        br#"{"Service": {"Service": "web"}}"#,
    );
    let query = query.expect("the node responds").ok().json()["ID"].clone();
    let query = query.as_str().expect("a new query has an id");
    let paths = description::paths(&node.http, Some(MANAGEMENT));
    for (template, operations) in paths
        .into_iter()
        .filter(|(path, _)| path.starts_with("/v1/"))
    {
        let path = match template.as_str() {
            "/v1/acl/templated-policy/preview/{name}" => {
                "/v1/acl/templated-policy/preview/builtin/service".to_owned()
            }
            "/v1/agent/token/{use}" => "/v1/agent/token/agent".to_owned(),
            "/v1/query/{query}" => format!("/v1/query/{query}"),
            "/v1/connect/intentions/exact" => format!("{template}?source=a&destination=b"),
            _ => template.replace(['{', '}'], ""),
        };
        for (method, operation) in operations.as_object().expect("a path has operations") {
            let method = method.to_uppercase();
            for selector in ["ns=team-b", "partition=west"] {
                let joint = if path.contains('?') { '&' } else { '?' };
                check(
                    &method,
                    &format!("{path}{joint}{selector}"),
                    "",
                    "Consul Enterprise feature",
                );
            }
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            if schema.is_null() || WITHOUT_TENANTS.contains(&path.as_str()) {
                continue;
            }
            for (field, value) in [("Namespace", "team-b"), ("Partition", "west")] {
                let object = json!({"Kind": "service-defaults", "Name": "x", field: value});
                let body = if schema["type"] == "array" {
                    json!([object])
                } else {
                    object
                };
                check(&method, &path, &body.to_string(), field);
            }
        }
    }
}

/// `HAProxy` takes the address of an instance from the additional record at the place of its SRV
/// record.
#[test]
fn each_instance_on_a_shared_address_has_an_address_record() {
    let node = Node::dev();
    for port in 1..=10 {
        let service = json!({
            "Name": "web",
            "ID": format!("web-{port}"),
            "Port": port,
            "Address": "10.0.0.7",
        });
        let _ = node.http.put_json("/v1/agent/service/register", &service);
    }
    let answer = node.dns().ask("web.service.consul", RecordType::SRV);
    let addresses = answer
        .additionals
        .iter()
        .filter(|record| record.record_type() == RecordType::A)
        .count();
    assert_eq!((answer.answers.len(), addresses), (10, 10));
}

/// Templates have the syntax of Consul, which tools fill in themselves.
#[test]
fn templated_policies_are_templates_of_go() {
    let acl =
        format!("acl {{ enabled = true tokens {{ initial_management = \"{MANAGEMENT}\" }} }}");
    let node = Node::dev_with(&["-hcl", &acl]);
    let shown = node.http.request_as(
        Some(MANAGEMENT),
        "GET",
        "/v1/acl/templated-policy/name/builtin/service",
        b"",
    );
    let template = shown.expect("the node responds").ok().json()["Template"].to_string();
    assert!(
        template.contains("{{.Name}}") && !template.contains("${"),
        "{template}"
    );
}

/// Tools register an instance with `SkipNodeUpdate` before its node, and checks that only a monitor
/// elsewhere can run.
#[test]
fn the_catalog_takes_what_consul_takes() {
    let node = Node::dev();
    let check = json!({
        "CheckID": "c",
        "Status": "warning",
        "Definition": {"HTTP": "127.0.0.1:1", "Interval": "5s"},
    });
    let request = json!({"Node": "later", "SkipNodeUpdate": true, "Checks": [check],
        "Service": {"Service": "web", "Port": 80, "Meta": {"region": "north", "zone": "a"}}});
    assert_eq!(
        node.http
            .put_json("/v1/catalog/register", &request)
            .ok()
            .text()
            .trim(),
        "true"
    );
    let found = &node.http.get("/v1/catalog/service/web").ok().json()[0];
    assert_eq!(
        (&found["Node"], &found["Address"]),
        (&json!("later"), &json!(""))
    );
    assert_eq!(
        found["ServiceLocality"],
        json!({"Region": "north", "Zone": "a"})
    );
    let checks = node.http.get("/v1/health/node/later").ok().json();
    assert_eq!(
        (&checks[0]["Status"], &checks[0]["Definition"]["HTTP"]),
        (&json!("warning"), &json!("127.0.0.1:1"))
    );
    let _ = node
        .http
        .put_json(
            "/v1/catalog/register",
            &json!({"Node": "later", "Address": "10.0.0.7"}),
        )
        .ok();
    assert_eq!(
        node.http.get("/v1/catalog/service/web").ok().json()[0]["Address"],
        "10.0.0.7"
    );
}

/// The test server of Consul's Go modules names the trust domain, and joins the address that the
/// node states.
#[test]
fn a_test_server_has_the_given_trust_domain() {
    let id = "11111111-2222-3333-4444-555555555555";
    let node = Node::dev_with(&[
        "-hcl",
        &format!("connect {{ ca_config {{ cluster_id = \"{id}\" }} }}"),
    ]);
    assert_eq!(
        node.http.get("/v1/connect/ca/roots").ok().json()["TrustDomain"],
        format!("{id}.consul")
    );
    let own = node.http.get("/v1/agent/self").ok().json();
    let address = own["DebugConfig"]["SerfAdvertiseAddrLAN"]
        .as_str()
        .expect("an address");
    let address = address.strip_prefix("tcp://").expect("a TCP address");
    assert_eq!(
        node.http
            .put(&format!("/v1/agent/join/{address}"), b"")
            .status,
        200
    );
}
