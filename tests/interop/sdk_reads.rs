//! Every read of the SDK, decoded from the real Consul with its default settings. Tags, metadata and
//! checks are empty, which Go writes as null.

#![allow(clippy::unwrap_used, reason = "a test may end here")]

use std::time::Duration;

use callboard::balance::Policy;
use callboard::call::RulesState;
use callboard::call::route::CallView;
use callboard::client::{EventFilter, KvPut};
use callboard::{Client, Service};
use callboard_proto::api::config::ConfigShown;
use callboard_proto::api::query::ReadOptions;
use callboard_proto::api::session::SessionRequest;
use callboard_tests::consul::Consul;
use serde_json::json;
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(30);

/// Runs a case at an agent with two services. `web` is the agent's own and has a check. `bare` is on
/// another node, and neither of them has a check.
fn with_consul(case: impl AsyncFnOnce(&Consul, &Client)) {
    let consul = Consul::dev();
    consul.http.put_json(
        "/v1/agent/service/register",
        &json!({"Name": "web", "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}}),
    );
    consul.http.put_json(
        "/v1/catalog/register",
        &json!({"Node": "n2", "Address": "127.0.0.1", "Service": {"Service": "bare", "Port": 81}}),
    );
    consul.http.put_json(
        "/v1/catalog/register",
        &json!({"Node": "empty", "Address": "127.0.0.1"}),
    );

    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let builder = Client::builder().server(consul.http.address.to_string());
        let client = builder.build().unwrap();
        client.watch("web").unwrap().ready(1, LIMIT).await.unwrap();

        timeout(LIMIT * 2, case(&consul, &client)).await.unwrap();
        client.shutdown().await;
    });
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn the_catalog_and_its_health_are_decoded() {
    with_consul(async |_, client| {
        let any = &ReadOptions::default();
        assert_eq!(client.catalog().datacenters().await.unwrap(), ["dc1"]);
        assert_eq!(client.catalog().nodes(any).await.unwrap().value.len(), 3);
        assert!(client.catalog().services(any).await.unwrap().value["bare"].is_empty());

        for (service, instances, checks) in [("web", 1, 1), ("bare", 1, 0), ("none", 0, 0)] {
            let listed = client.catalog().service(service, any).await.unwrap();
            assert_eq!(listed.value.len(), instances, "{service}");
            let healthy = client.health().service(service, true, any).await.unwrap();
            assert_eq!(healthy.value.len(), instances, "{service}");
            let checked = client.health().checks(service, any).await.unwrap();
            assert_eq!(checked.value.len(), checks, "{service}");
        }

        for (node, services, checks) in [
            ("n1", Some(2), 2),
            ("n2", Some(1), 0),
            ("empty", Some(0), 0),
            ("none", None, 0),
        ] {
            let listed = client.catalog().node(node, any).await.unwrap().value;
            assert_eq!(listed.map(|node| node.services.len()), services, "{node}");
            let checked = client.health().node(node, any).await.unwrap();
            assert_eq!(checked.value.len(), checks, "{node}");
        }

        for (state, checks) in [("any", 2), ("critical", 0)] {
            let checked = client.health().state(state, any).await.unwrap();
            assert_eq!(checked.value.len(), checks, "{state}");
        }
    });
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn the_agent_is_decoded() {
    with_consul(async |_, client| {
        assert_eq!(client.agent().info().await.unwrap()["Member"]["Name"], "n1");
        assert_eq!(client.agent().members().await.unwrap().len(), 1);
        assert!(
            client.agent().services().await.unwrap()["web"]
                .tags
                .is_empty()
        );
        let checks = client.agent().checks().await.unwrap();
        assert!(checks["service:web"].service_tags.is_empty());

        let leader = client.status().leader().await.unwrap();
        assert_eq!(client.status().peers().await.unwrap(), [leader]);
    });
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn an_audit_decodes_the_registration() {
    with_consul(async |consul, _| {
        let client = Client::builder()
            .server(consul.http.address.to_string())
            .audit_every(Duration::from_millis(100))
            .build()
            .unwrap();
        let service = Service::new("own").id("own").port(82);
        let _registered = client.register(service).await.unwrap();

        // Only an audit that has decoded the agent's copy can find the other port.
        let changed = json!({"Name": "own", "Port": 83});
        consul.http.put_json("/v1/agent/service/register", &changed);
        while client.agent().services().await.unwrap()["own"].port != 82 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        client.shutdown().await;
    });
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn watches_and_prepared_queries_are_decoded() {
    with_consul(async |consul, client| {
        for service in ["web", "bare", "none"] {
            let query = json!({"Name": service, "Service": {"Service": service}}).to_string();
            let created = consul.http.request("POST", "/v1/query", query.as_bytes());
            let _ = created.unwrap().ok();
        }

        for (name, instances) in [
            ("bare", 1),
            ("bare.service.dc1.consul", 1),
            ("none", 0),
            ("web.query.consul", 1),
            ("bare.query.consul", 1),
            ("web.query.dc1.consul", 1),
            ("none.query.consul", 0),
        ] {
            let mut watch = client.watch(name).unwrap();
            let mut snapshot = watch.snapshot();
            while snapshot.index() == 0 {
                snapshot = watch.changed().await.unwrap();
            }
            assert_eq!(snapshot.members().len(), instances, "{name}");
        }
    });
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn keys_and_events_are_decoded() {
    with_consul(async |_, client| {
        let any = &ReadOptions::default();
        assert!(client.kv().get("a/", any).await.unwrap().value.is_none());
        assert!(client.kv().list("", any).await.unwrap().value.is_empty());
        assert!(
            client
                .kv()
                .keys("", None, any)
                .await
                .unwrap()
                .value
                .is_empty()
        );

        client
            .kv()
            .put("a/empty", "", &KvPut::default())
            .await
            .unwrap();
        client.kv().put_as("a/one", &1).await.unwrap();
        let empty = client
            .kv()
            .get("a/empty", any)
            .await
            .unwrap()
            .value
            .unwrap();
        assert!(empty.bytes().unwrap().is_empty());
        assert_eq!(client.kv().list("a/", any).await.unwrap().value.len(), 2);
        assert_eq!(
            client.kv().keys("", Some("/"), any).await.unwrap().value,
            ["a/"]
        );
        assert_eq!(
            client
                .kv()
                .get_as::<u32>("a/one")
                .await
                .unwrap()
                .unwrap()
                .value,
            1
        );

        let mut key = client.kv().watch::<u32>("a/one").unwrap();
        assert_eq!(*key.ready(LIMIT).await.unwrap(), 1);
        let mut prefix = client
            .kv()
            .watch_prefix_with("a/", |bytes| Ok(bytes.len()))
            .unwrap();
        assert_eq!(*prefix.ready(LIMIT).await.unwrap().values["a/empty"], 0);

        assert!(
            client
                .events()
                .list("e", any)
                .await
                .unwrap()
                .value
                .is_empty()
        );
        let mut events = client.events().watch("e").await.unwrap();
        let fired = client
            .events()
            .fire("e", "", &EventFilter::default())
            .await
            .unwrap();
        assert_eq!(events.next().await.unwrap()[0].id, fired.id);
        assert_eq!(client.events().list("e", any).await.unwrap().value.len(), 1);
    });
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn sessions_and_locks_are_decoded() {
    with_consul(async |_, client| {
        let any = &ReadOptions::default();
        assert!(client.sessions().list(any).await.unwrap().value.is_empty());

        let without_checks = SessionRequest {
            checks: Some(Vec::new()),
            node_checks: Some(Vec::new()),
            ..SessionRequest::default()
        };
        let id = client.sessions().create(&without_checks).await.unwrap();
        assert!(
            client
                .sessions()
                .info(&id, any)
                .await
                .unwrap()
                .value
                .is_some()
        );
        assert!(client.sessions().renew(&id).await.unwrap().is_some());
        assert_eq!(client.sessions().list(any).await.unwrap().value.len(), 1);
        client.sessions().destroy(&id).await.unwrap();
        assert!(
            client
                .sessions()
                .info(&id, any)
                .await
                .unwrap()
                .value
                .is_none()
        );

        let election = client.election("leader");
        let _leading = election.campaign("").await.unwrap();
        let mut observed = election.observe().unwrap();
        observed
            .wait_for(|state| state.leader.is_some())
            .await
            .unwrap();
        let permit = client.semaphore("slots", 1).acquire().await.unwrap();
        assert!(permit.release().await.unwrap());
    });
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn config_entries_and_rules_are_decoded() {
    with_consul(async |consul, client| {
        let any = &ReadOptions::default();
        for entry in [
            json!({"Kind": "proxy-defaults", "Name": "global"}),
            json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
            json!({"Kind": "service-resolver", "Name": "web"}),
            json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100}]}),
            json!({"Kind": "service-router", "Name": "web"}),
        ] {
            let kind = entry["Kind"].as_str().unwrap();
            let name = entry["Name"].as_str().unwrap();
            let before = client
                .config_entries()
                .list::<ConfigShown>(kind, any)
                .await
                .unwrap();
            assert_eq!(before.value, [], "{kind}");

            consul.http.put_json("/v1/config", &entry);
            let mut watch = client
                .config_entries()
                .watch::<ConfigShown>(kind, name)
                .unwrap();
            let watched = watch.ready(LIMIT).await.unwrap();
            let listed = client
                .config_entries()
                .list::<ConfigShown>(kind, any)
                .await
                .unwrap();
            assert_eq!(listed.value, [(*watched).clone()], "{kind}");
        }

        for name in ["web", "web.service.dc1.consul"] {
            let calls = client.http::<String>(name, Policy::default()).unwrap();
            assert!(calls.rules_known(LIMIT).await);
            assert!(
                matches!(calls.rules(), Some(RulesState::Followed(_))),
                "{name}"
            );
        }
    });
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn the_mesh_is_decoded() {
    with_consul(async |consul, client| {
        let native = json!({"Name": "native", "Port": 84, "Connect": {"Native": true}});
        consul.http.put_json("/v1/agent/service/register", &native);
        let mut watch = client.watch_mesh("native").unwrap();
        watch.ready(1, LIMIT).await.unwrap();

        // Only the second service has an intention.
        let intention = json!({"SourceName": "web", "DestinationName": "native", "Action": "deny"});
        let body = intention.to_string();
        let created = consul
            .http
            .request("POST", "/v1/connect/intentions", body.as_bytes());
        let _ = created.unwrap().ok();
        let request = http::Request::new(());
        for (service, is_allowed) in [("web", true), ("native", false)] {
            let mesh = client.mesh(service).await.unwrap();
            assert_eq!(mesh.certificates().len(), 2, "its own, and the root");
            let intentions = mesh.intentions().await.unwrap();
            let decision = intentions.check("web", &CallView::of(&request));
            assert_eq!(decision.is_ok(), is_allowed, "{service}");
        }
    });
}
