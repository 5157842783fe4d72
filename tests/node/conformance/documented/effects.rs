//! The effects of fields and parameters that no read shows.

use callboard_tests::http::Http;
use callboard_tests::node::MANAGEMENT;
use serde_json::{Value, json};

use super::node;

fn names(http: &Http, path: &str, field: &str) -> Vec<String> {
    let rows: Vec<Value> = match http.get(path).ok().json() {
        Value::Array(rows) => rows,
        Value::Object(rows) => rows.into_iter().map(|(_, row)| row).collect(),
        _ => Vec::new(),
    };
    rows.iter()
        .map(|row| row[field].as_str().unwrap_or_default().to_owned())
        .collect()
}

#[test]
fn a_deregistration_removes_what_its_fields_name() {
    let (_node, http) = node();
    let remove = |body: Value| http.put("/v1/catalog/deregister", body.to_string());
    let checks = || names(&http, "/v1/health/node/e1", "CheckID");
    assert_eq!(
        remove(json!({"Node": "e1", "Datacenter": "elsewhere"})).status,
        500
    );
    assert!(checks().contains(&"c".to_owned()));
    let _ = remove(json!({"Node": "e1", "CheckID": "c"})).ok();
    assert!(!checks().contains(&"c".to_owned()) && checks().contains(&"p".to_owned()));
    let _ = remove(json!({"Node": "e1", "ServiceID": "p1"})).ok();
    assert_eq!(
        names(&http, "/v1/catalog/service/web-proxy", "Node"),
        ["e2"]
    );
    let _ = remove(json!({"Node": "e1"})).ok();
    assert!(!names(&http, "/v1/catalog/nodes", "Node").contains(&"e1".to_owned()));
}

#[test]
fn a_known_node_is_not_updated_if_the_request_says_so() {
    let (_node, http) = node();
    let address = |name: &str| {
        http.get(&format!("/v1/catalog/node/{name}")).ok().json()["Node"]["Address"].clone()
    };
    for (name, expect) in [("e1", "10.0.0.1"), ("new", "10.0.0.77")] {
        http.put_json(
            "/v1/catalog/register",
            &json!({"Node": name, "Address": "10.0.0.77", "SkipNodeUpdate": true}),
        );
        assert_eq!(address(name), expect, "{name}");
    }
}

#[test]
fn a_caller_is_authorized_by_its_uri_and_its_target() {
    let (_node, http) = node();
    let domain = http.get("/v1/connect/ca/roots").ok().json()["TrustDomain"]
        .as_str()
        .expect("a domain")
        .to_owned();
    http.put_json(
        "/v1/connect/intentions/exact?source=api&destination=good",
        &json!({"Action": "allow"}),
    );
    let ask = |caller: &str, target: &str| {
        let uri = format!("spiffe://{domain}/ns/default/dc/dc1/svc/{caller}");
        let body =
            json!({"Target": target, "ClientCertURI": uri, "ClientCertSerial": "1"}).to_string();
        let reply = http
            .request("POST", "/v1/agent/connect/authorize", body.as_bytes())
            .expect("the node answers");
        reply.ok().json()["Authorized"].clone()
    };
    assert_eq!(
        (ask("api", "good"), ask("api", "web")),
        (json!(true), json!(false))
    );
}

#[test]
fn a_template_is_previewed_with_its_name() {
    let (_node, http) = node();
    let path = "/v1/acl/templated-policy/preview/builtin/service";
    let reply = http
        .request("POST", path, br#"{"Name": "curtain"}"#)
        .expect("the node answers")
        .ok();
    assert!(reply.text().contains("curtain"), "{}", reply.text());
}

#[test]
fn the_default_token_of_an_agent_applies_to_requests_without_one() {
    let (node, http) = node();
    let status = || node.http.get("/v1/acl/tokens").status;
    assert_eq!(status(), 403);
    let token = json!({"Token": MANAGEMENT});
    let _ = http.put("/v1/agent/token/default", token.to_string()).ok();
    assert_eq!(status(), 200);
}

#[test]
fn notes_and_reasons_are_shown() {
    let (_node, http) = node();
    for state in ["warn", "fail", "pass"] {
        let _ = http
            .put(
                &format!("/v1/agent/check/{state}/good?note=curtain-{state}"),
                "",
            )
            .ok();
        let shown = http.get("/v1/agent/checks").ok().json()["good"]["Output"].clone();
        assert_eq!(shown, format!("curtain-{state}"));
    }
    for path in [
        "/v1/agent/maintenance",
        "/v1/agent/service/maintenance/good",
    ] {
        let _ = http
            .put(&format!("{path}?enable=true&reason=curtain"), "")
            .ok();
        assert!(
            names(&http, "/v1/agent/checks", "Notes").contains(&"curtain".to_owned()),
            "{path}"
        );
        let _ = http.put(&format!("{path}?enable=false"), "").ok();
    }
}

#[test]
fn checks_that_a_registration_lacks_are_removed_on_request() {
    let (_node, http) = node();
    let has_check = || http.get("/v1/agent/checks").ok().json()["good"].is_object();
    http.put_json("/v1/agent/service/register", &json!({"Name": "good"}));
    assert!(has_check());
    http.put_json(
        "/v1/agent/service/register?replace-existing-checks=true",
        &json!({"Name": "good"}),
    );
    assert!(!has_check());
}

#[test]
fn recurse_deletes_all_keys_below_a_prefix() {
    let (_node, http) = node();
    let _ = http.delete("/v1/kv/a/").ok();
    assert_eq!(http.get("/v1/kv/a/b").status, 200);
    let _ = http.delete("/v1/kv/a/?recurse").ok();
    assert_eq!(http.get("/v1/kv/a/b").status, 404);
}

#[test]
fn metrics_have_the_format_of_prometheus_on_request() {
    let (_node, http) = node();
    assert!(http.get("/v1/agent/metrics").ok().json()["Gauges"].is_array());
    assert!(
        http.get("/v1/agent/metrics?format=prometheus")
            .ok()
            .text()
            .starts_with('#')
    );
}
