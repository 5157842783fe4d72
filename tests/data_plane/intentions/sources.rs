//! Where the SDK and the sidecar get their intentions from: the cache, Consul, the testing kit.

use callboard::testing::Registry;
use callboard_tests::consul::Consul;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use serde_json::json;

use super::caller::Caller;
use super::enforcer::{Enforcer, Kind, until, write_intentions};

const KINDS: [Kind; 3] = [Kind::Axum, Kind::Accept, Kind::Sidecar];

#[tokio::test(flavor = "multi_thread")]
async fn the_last_intentions_decide_while_the_registry_is_away_also_after_a_restart() {
    for kind in KINDS {
        let node = Node::dev();
        let folder = tempfile::tempdir().unwrap();
        let web = Caller::new(&node.http, "web");
        let other = Caller::new(&node.http, "other");
        write_intentions(
            &node.http,
            json!({"Sources": [{"Name": "other", "Action": "deny"}]}),
        );
        let servers = [node.http.address];
        let first = Enforcer::start(kind, &servers, folder.path()).await;
        until("the start", async || web.is_served(first.port).await).await;
        drop(node);
        let second = Enforcer::start(kind, &servers, folder.path()).await;
        until("the start from the cache", async || {
            web.is_served(second.port).await
        })
        .await;
        for port in [first.port, second.port] {
            assert!(
                web.is_served(port).await && !other.is_served(port).await,
                "{kind:?}"
            );
        }
    }
}

/// Starts the enforcers, which have to serve `web` until `deny` has run.
async fn follow(registry: Http, deny: impl FnOnce()) {
    let folder = tempfile::tempdir().unwrap();
    let web = Caller::new(&registry, "web");
    let other = Caller::new(&registry, "other");
    let mut enforcers = Vec::new();
    for kind in KINDS {
        let enforcer = Enforcer::start(kind, &[registry.address], folder.path()).await;
        until("the start", async || web.is_served(enforcer.port).await).await;
        enforcers.push(enforcer);
    }
    deny();
    for enforcer in enforcers {
        until("the denial", async || !web.is_served(enforcer.port).await).await;
        assert!(other.is_served(enforcer.port).await, "{:?}", enforcer.kind);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Consul: cargo verify"]
async fn the_intentions_of_consul_are_followed() {
    let consul = Consul::dev();
    let body = br#"{"SourceName": "web", "DestinationName": "*", "SourceType": "consul", "Action": "deny"}"#;
    follow(consul.http, || {
        drop(
            consul
                .http
                .request("POST", "/v1/connect/intentions", body)
                .unwrap()
                .ok(),
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_testing_kit_issues_certificates_and_has_intentions() {
    let registry = Registry::start();
    let http = Http::new(registry.listen().await.unwrap());
    follow(http, || {
        write_intentions(
            &http,
            json!({"Sources": [{"Name": "web", "Action": "deny"}]}),
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_denied_where_only_requests_or_tokens_could_allow_them() {
    let permissions = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]);
    for entry in [
        json!({"Sources": [{"Name": "web", "Permissions": permissions}]}),
        json!({
            "Sources": [{"Name": "web", "Action": "allow"}],
            "JWT": {"Providers": [{"Name": "login"}]},
        }),
    ] {
        let node = Node::dev();
        let folder = tempfile::tempdir().unwrap();
        write_intentions(&node.http, entry);
        let enforcer = Enforcer::start(Kind::Accept, &[node.http.address], folder.path()).await;
        let web = Caller::new(&node.http, "web");
        assert!(
            Caller::new(&node.http, "other")
                .is_served(enforcer.port)
                .await
                && !web.is_served(enforcer.port).await
        );
        let asked = json!({"Target": "users", "ClientCertURI": web.spiffe_id}).to_string();
        let reply = node
            .http
            .request("POST", "/v1/agent/connect/authorize", asked.as_bytes())
            .unwrap();
        assert_eq!(reply.json()["Authorized"], false);
    }
}
