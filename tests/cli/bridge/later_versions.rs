//! Config entries in the form that the documentation gives them for versions after 1.7.3, from a
//! relay.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use callboard_tests::member::text;
use callboard_tests::wait;
use serde_json::{Value, json};

use super::pair::{LIMIT, Pair};
use super::relay::Relay;

fn with_entries(lists: Value) -> Pair {
    let mut pair = Pair::start();
    let replace = move |target: &str| {
        Some((
            200,
            lists.get(target.strip_prefix("/v1/config/")?)?.to_string(),
        ))
    };
    pair.from = Relay::start(pair.from, replace).address;
    pair
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn intentions_that_cannot_be_carried_over_allow_nothing_more() {
    let all = json!({"Name": "*", "Action": "allow"});
    let permission = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/public"}}]);
    // The sources in Consul, and the actions in Callboard.
    let cases = [
        (
            json!([
                all,
                {"Name": "a", "Action": "deny"},
                {"Name": "a", "Peer": "east", "Action": "allow"},
            ]),
            json!({"*": "allow", "a": "deny"}),
        ),
        (
            json!([{"Name": "*", "Namespace": "team", "Action": "allow"}]),
            json!({}),
        ),
        (
            json!([{"Name": "a", "Partition": "team", "Action": "allow"}]),
            json!({}),
        ),
        (
            json!([
                {"Name": "*", "Namespace": "*", "Action": "allow"},
                {"Name": "*", "Namespace": "default", "Action": "deny"},
            ]),
            json!({"*": "deny"}),
        ),
        (
            json!([all, {"Name": "a", "SamenessGroup": "group", "Action": "allow"}]),
            json!({"*": "allow", "a": "deny"}),
        ),
        (
            json!([all, {"Name": "a", "Permissions": permission}]),
            json!({"*": "allow", "a": "deny"}),
        ),
        (
            json!([all, {"Name": "a", "Action": "allow", "UnknownCondition": "x"}]),
            json!({"*": "allow", "a": "deny"}),
        ),
    ];
    let entries = cases.iter().enumerate();
    let entries = entries.map(|(at, (sources, _))| {
        json!({
            "Kind": "service-intentions",
            "Name": format!("s{at}"),
            "Sources": sources,
        })
    });
    let pair = with_entries(json!({"service-intentions": Value::from_iter(entries)}));
    let done = pair.import();
    assert!(
        done.code == 9 && done.stderr.contains("4 not imported, 2 refused, 0 changed"),
        "{done:?}"
    );
    let copied = pair.new.get("/v1/connect/intentions").json();
    for (at, (sources, expected)) in cases.iter().enumerate() {
        let own = copied
            .as_array()
            .unwrap()
            .iter()
            .filter(|row| row["DestinationName"] == format!("s{at}"));
        assert_eq!(
            Value::from_iter(own.map(|row| (text(&row["SourceName"]), row["Action"].clone()))),
            *expected,
            "{sources}"
        );
    }
    let _bridge = pair.bridge();
    assert!(pair.ask("status", 8).contains("0 conflicts, 2 refused"));
    pair.ask("cutover -force", 0);
    _ = pair.new.delete("/v1/config/service-intentions/s0").ok();
    assert!(
        pair.ask("status", 8)
            .contains("s0 in Consul: it has sources of peers")
    );
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn an_empty_subset_and_the_mesh_entry_arrive_and_are_in_step() {
    let pair = with_entries(json!({
        "mesh": [
            {
                "Kind": "mesh",
                "TransparentProxy": {"MeshDestinationsOnly": true},
                "Hash": 7,
                "CreateIndex": 5,
                "ModifyIndex": 5,
            },
        ],
        "service-defaults": [
            {
                "Kind": "service-defaults",
                "Name": "web",
                "Protocol": "http",
                "TransparentProxy": {},
                "MeshGateway": {},
                "Expose": {},
                "Namespace": "default",
                "Meta": {"empty": ""},
            },
        ],
    }));
    let resolver = json!({
        "Kind": "service-resolver",
        "Name": "db",
        "Subsets": {"all": {}},
        "ConnectTimeout": "90s",
    });
    pair.old.put_json("/v1/config", &resolver);
    let _bridge = pair.bridge();
    pair.ask("cutover", 0);
    let entry = |name: &str| pair.new.get(&format!("/v1/config/{name}")).ok().json();
    assert!(entry("service-resolver/db")["Subsets"]["all"].is_object());
    assert_eq!(entry("service-defaults/web")["Meta"], json!({"empty": ""}));
    assert_eq!(
        entry("mesh/mesh")["TransparentProxy"]["MeshDestinationsOnly"],
        true
    );
    pair.new.put_json(
        "/v1/config",
        &json!({"Kind": "service-resolver", "Name": "db", "Subsets": {"other": {}}}),
    );
    pair.ask("status", 0);
    assert!(pair.old.get("/v1/config/service-resolver/db").json()["Subsets"]["other"].is_object());
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn api_gateways_are_imported() {
    let listeners = json!([{"Name": "l", "Port": 8080, "Protocol": "http"}]);
    let pair = with_entries(json!({
        "api-gateway": [{"Kind": "api-gateway", "Name": "gate", "Listeners": listeners}],
        "bound-api-gateway": [{"Kind": "bound-api-gateway", "Name": "gate"}],
    }));
    let done = pair.import();
    assert_eq!(done.code, 0, "{done:?}");
    for kind in ["api-gateway", "bound-api-gateway"] {
        _ = pair.new.get(&format!("/v1/config/{kind}/gate")).ok();
    }
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_consul_without_connect_and_a_passing_election_stop_nothing() {
    let mut pair = Pair::start();
    let lookups = AtomicUsize::new(0);
    let relay = Relay::start(pair.from, move |target| {
        let text = if target.starts_with("/v1/connect/intentions") {
            "Connect must be enabled in order to use this endpoint"
        } else if target.starts_with("/v1/query") && lookups.fetch_add(1, Relaxed) < 2 {
            "Raft leader not found in server lookup mapping"
        } else {
            return None;
        };
        Some((500, text.to_owned()))
    });
    pair.from = relay.address;
    let done = pair.import();
    assert_eq!(done.code, 0, "{done:?}");

    let bridge = pair.bridge();
    pair.ask("status", 0);
    let query = json!({"Name": "q", "Service": {"Service": "db"}}).to_string();
    _ = pair
        .old
        .request("POST", "/v1/query", query.as_bytes())
        .unwrap()
        .ok();
    wait::until_true("the query", LIMIT, || {
        pair.new.get("/v1/query").text().contains("db")
    });
    assert!(!bridge.stderr().contains("failed"), "{}", bridge.stderr());
}
