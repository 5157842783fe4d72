//! What the cluster gives a host, and to whom it gives nothing.

use callboard_tests::node::MANAGEMENT;
use serde_json::{Value, json};

use super::{Cluster, HOSTS, service};

const OF_H1: &str = "/v1/site/host/dc1?host=h1";

fn host_token(cluster: &Cluster, host: &str) -> String {
    cluster.token(&json!({"NodeIdentities": [{"NodeName": host, "Datacenter": "dc1"}]}))
}

fn is_valid(cluster: &Cluster, secret: &Value) -> bool {
    let secret = secret.as_str().unwrap();
    cluster
        .ask(secret, "GET", "/v1/acl/token/self", &Value::Null)
        .0
        == 200
}

#[test]
fn only_a_host_gets_tokens_and_only_for_its_own_services() {
    let cluster = Cluster::start();
    let elsewhere = service("db", &[]).replace("h1", "h2");
    cluster.save("own", &format!("{HOSTS}{}{elsewhere}", service("web", &[])));
    cluster.check("own", "site apply", 0, "Applied");
    let both = json!({"Units": {"web": {}, "db": {}}});

    let of_nodes = cluster.token_with("nodes", r#"node_prefix "" { policy = "write" }"#);
    let deployer = cluster.token_with("deploy", r#"site = "write""#);
    for token in [&of_nodes, &deployer, &host_token(&cluster, "h2")] {
        assert_eq!(cluster.ask(token, "GET", OF_H1, &Value::Null).0, 403);
        assert_eq!(cluster.ask(token, "PUT", OF_H1, &both).0, 403);
        for route in ["invitation", "join"] {
            let path = format!("/v1/site/{route}/dc1?host=h1");
            assert_eq!(cluster.ask(token, "POST", &path, &Value::Null).0, 403);
        }
    }

    let own = host_token(&cluster, "h1");
    let (_, secrets) = cluster.ask(&own, "PUT", OF_H1, &both);
    assert_eq!(Vec::from_iter(secrets.as_object().unwrap().keys()), ["web"]);
    let file = cluster.ask(&own, "GET", "/v1/site/file/dc1", &Value::Null);
    assert_eq!(file.0, 403);

    // A response that was lost leaves no token behind.
    let (_, again) = cluster.ask(&own, "PUT", OF_H1, &both);
    let started =
        json!({"Revision": 1, "Units": {"web": {"Token": again["web"], "Stage": "started"}}});
    assert_eq!(cluster.ask(&own, "PUT", OF_H1, &started), (200, json!({})));
    assert!(!is_valid(&cluster, &secrets["web"]) && is_valid(&cluster, &again["web"]));
}

#[test]
fn a_host_that_is_away_keeps_its_token_and_its_intentions_until_it_follows() {
    let cluster = Cluster::start();
    let own = host_token(&cluster, "h1");
    cluster.save("own", &format!("{HOSTS}{}", service("web", &["db"])));
    cluster.check(
        "own",
        "site apply",
        0,
        "Run `sudo callboard site sync` on h1",
    );
    let started = json!({"Revision": 1, "Units": {"web": {"Stage": "started"}}});
    let (_, secrets) = cluster.ask(&own, "PUT", OF_H1, &started);

    cluster.save(
        "own",
        &format!("{HOSTS}{}", service("web", &[]).replace("h1", "h2")),
    );
    cluster.check("own", "site apply", 0, "on h2, then on h1");
    cluster.check("own", "intention check web db", 0, "Allowed");
    cluster.check("own", "status -o wide", 0, "it still has web");
    assert_eq!(cluster.ask(&own, "PUT", OF_H1, &started).0, 409);
    assert!(is_valid(&cluster, &secrets["web"]));

    let moving = || cluster.ask(&own, "GET", OF_H1, &Value::Null).1["Moving"].clone();
    assert_eq!(moving(), json!(["web"]));
    let started = json!({"Revision": 2, "Units": {"web": {"Stage": "started"}}});
    cluster.ask(MANAGEMENT, "PUT", "/v1/site/host/dc1?host=h2", &started);
    assert_eq!(moving(), json!([]));

    assert_eq!(cluster.ask(&own, "PUT", OF_H1, &json!({})).0, 200);
    cluster.check("own", "intention check web db", 2, "Denied");
    assert!(!is_valid(&cluster, &secrets["web"]));
}

#[test]
fn a_service_with_data_moves_only_with_consent_and_stops_first() {
    let cluster = Cluster::start();
    let db = format!("{}inbound.protocol = 'tcp'", service("db", &[]));
    cluster.save("own", &format!("{HOSTS}{}", db.replace("h1", "h2")));
    cluster.check(
        "own",
        "site apply",
        0,
        "If it is new: callboard site invite h2",
    );
    let started = json!({"Revision": 1, "Units": {"db": {"Stage": "started"}}});
    let of_h2 = "/v1/site/host/dc1?host=h2";
    cluster.ask(MANAGEMENT, "PUT", of_h2, &started);

    cluster.save("own", &format!("{HOSTS}{db}"));
    cluster.check("own", "site apply", 2, "Move db without its data?");
    cluster.check("own", "site apply -yes", 0, "on h2, then on h1");
    let (_, part) = cluster.ask(MANAGEMENT, "GET", of_h2, &Value::Null);
    assert_eq!(
        [&part["Retired"], &part["Moving"]],
        [&json!(["db"]), &json!([])]
    );
}

#[test]
fn an_invitation_expires_and_admits_one_host_once() {
    let cluster = Cluster::start();
    cluster.save("own", HOSTS);
    cluster.check("own", "site apply", 0, "Applied");
    let post = |token: &str, route: &str, host: &str| {
        let path = format!("/v1/site/{route}/dc1?host={host}");
        cluster.ask(token, "POST", &path, &Value::Null)
    };
    assert_eq!(post(MANAGEMENT, "invitation", "h3").0, 404);

    let (_, invitation) = post(MANAGEMENT, "invitation", "h1");
    let secret = invitation["Token"].as_str().unwrap();
    let (_, token) = cluster.ask(secret, "GET", "/v1/acl/token/self", &Value::Null);
    assert!(token["ExpirationTime"].is_string(), "{token}");

    assert_eq!(post(secret, "join", "h2").0, 403);
    let (_, tokens) = post(secret, "join", "h1");
    assert!(is_valid(&cluster, &tokens["Agent"]) && is_valid(&cluster, &tokens["DNS"]));
    assert_eq!(post(secret, "join", "h1").0, 403);
}

#[test]
fn no_default_policy_opens_the_site() {
    let folder = tempfile::tempdir().unwrap();
    let open =
        callboard_tests::node::Node::guarded(folder.path(), json!({"default_policy": "allow"}));
    let unguarded = callboard_tests::node::Node::dev();

    let body = json!({"Text": HOSTS}).to_string();
    for (node, status) in [(open, 403), (unguarded, 401)] {
        let path = "/v1/site/file/dc1?cas=0";
        let reply = node.http.request_as(None, "PUT", path, body.as_bytes());
        assert_eq!(reply.unwrap().status, status);
    }
}
