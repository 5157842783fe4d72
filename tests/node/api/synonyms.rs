//! Requests that use several names of one field.

use callboard_tests::node::Node;
use serde_json::json;

#[test]
fn several_names_of_one_field_are_accepted() {
    let node = Node::dev();
    let check = json!({"ID": "", "CheckID": "a", "TTL": "1m", "Args": [], "ScriptArgs": [],
        "ProxyHTTP": "", "ProxyGRPC": "", "Namespace": "default", "Partition": "default"});
    let service = json!({
        "Name": "web",
        "Namespace": "default",
        "Partition": "default",
        "PeerName": "",
        "Check": check,
    });
    node.http.put_json("/v1/agent/service/register", &service);
    assert_eq!(
        node.http.get("/v1/agent/checks").json()["a"]["ServiceID"],
        "web"
    );

    let check = json!({"ID": "other", "CheckID": "b", "Name": "disk"});
    node.http.put_json(
        "/v1/catalog/register",
        &json!({"Node": "db", "Address": "127.0.0.9", "Check": check}),
    );
    assert_eq!(
        node.http.get("/v1/health/node/db").json()[0]["CheckID"],
        "b"
    );
}
