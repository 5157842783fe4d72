//! The methods of `Client` whose routes the SDK's in-memory registry does not serve, against a
//! control node.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::time::Duration;

use callboard::{CheckStatus, Client, Error};
use callboard_proto::api::decode::{Unknown, from_value};
use callboard_proto::api::health::HealthCheck;
use callboard_proto::api::query::ReadOptions;
use serde_json::json;

use crate::contract::server::{Program, Server};
use crate::contract::{block_on, in_time};

/// Runs a case with a client and the name of a new node that has the instance `web-1`.
fn with_node(case: impl AsyncFnOnce(&Client, &str)) {
    let server = Program::start();
    block_on(async {
        let client = server.client();
        let service = from_value(
            json!({"Name": "web", "ID": "web-1", "Port": 80}),
            Unknown::Refuse,
        )
        .unwrap();
        client.agent().register_service(&service).await.unwrap();
        until("the instance is in the catalog", async || {
            passing(&client).await == 1
        })
        .await;
        let agent = client.agent().info().await.unwrap();
        case(&client, agent["Config"]["NodeName"].as_str().unwrap()).await;
        client.shutdown().await;
    });
}

/// Waits for a condition, because a change at an agent may reach the catalog after the response.
async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    in_time(what, async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

async fn passing(client: &Client) -> usize {
    client
        .health()
        .service("web", true, &ReadOptions::default())
        .await
        .unwrap()
        .value
        .len()
}

fn ids(checks: &[HealthCheck]) -> Vec<&str> {
    checks.iter().map(|check| check.id.as_str()).collect()
}

#[test]
fn a_node_is_a_member_and_is_in_the_catalog_with_its_instances() {
    with_node(async |client, node| {
        let read = ReadOptions::default();
        assert!(
            client
                .agent()
                .members()
                .await
                .unwrap()
                .iter()
                .any(|member| member["Name"] == node)
        );
        let found = json!(client.catalog().node(node, &read).await.unwrap().value);
        assert_eq!(found["Node"]["Node"], node);
        assert_eq!(found["Services"]["web-1"]["Port"], 80);
        assert!(
            client
                .catalog()
                .node("unknown", &read)
                .await
                .unwrap()
                .value
                .is_none()
        );
    });
}

#[test]
fn a_check_is_found_by_service_node_and_status_until_it_is_deregistered() {
    with_node(async |client, node| {
        let read = ReadOptions::default();
        let id = "disk full?";
        let check = from_value(
            json!({"ID": id, "Name": "disk", "ServiceID": "web-1", "TTL": "1h"}),
            Unknown::Refuse,
        )
        .unwrap();
        client.agent().register_check(&check).await.unwrap();
        client
            .agent()
            .update_check(id, CheckStatus::Warning, "90 %", None)
            .await
            .unwrap();
        until("the check warns", async || {
            ids(&client.health().state("warning", &read).await.unwrap().value) == [id]
        })
        .await;
        assert!(
            client
                .health()
                .state("critical", &read)
                .await
                .unwrap()
                .value
                .is_empty()
        );
        assert_eq!(
            ids(&client.health().checks("web", &read).await.unwrap().value),
            [id]
        );
        assert!(ids(&client.health().node(node, &read).await.unwrap().value).contains(&id));

        client.agent().deregister_check(id).await.unwrap();
        until("the check is gone", async || {
            client
                .health()
                .checks("web", &read)
                .await
                .unwrap()
                .value
                .is_empty()
        })
        .await;
        let again = client.agent().deregister_check(id).await;
        assert!(
            matches!(&again, Err(Error::Status { status, .. }) if *status == 404),
            "{again:?}"
        );
    });
}

#[test]
fn maintenance_of_a_node_takes_its_instances_out_of_use() {
    with_node(async |client, _| {
        client
            .agent()
            .node_maintenance(true, "disk & fan")
            .await
            .unwrap();
        until("no instance is passing", async || {
            passing(client).await == 0
        })
        .await;
        assert_eq!(
            &*client.agent().checks().await.unwrap()["_node_maintenance"].notes,
            "disk & fan"
        );
        client.agent().node_maintenance(false, "").await.unwrap();
        until("the instance is passing", async || {
            passing(client).await == 1
        })
        .await;
    });
}

#[test]
fn changed_attributes_leave_checks_and_maintenance_as_they_are() {
    with_node(async |client, _| {
        let disk = from_value(
            json!({"CheckID": "disk", "Name": "disk", "TTL": "1h"}),
            Unknown::Refuse,
        )
        .unwrap();
        let me = client
            .register(callboard::Service::new("db").port(5432).check(disk))
            .await
            .unwrap();
        me.set_status(CheckStatus::Warning, "lagging");
        client
            .agent()
            .update_check("disk", CheckStatus::Passing, "half full", None)
            .await
            .unwrap();
        client
            .agent()
            .service_maintenance("db", true, "upgrade")
            .await
            .unwrap();
        let read = async || {
            json!(
                client
                    .health()
                    .service("db", false, &ReadOptions::default())
                    .await
                    .unwrap()
                    .value
            )
        };
        let checks = async || {
            let checks = client
                .health()
                .checks("db", &ReadOptions::default())
                .await
                .unwrap()
                .value;
            checks
                .iter()
                .map(|check| (check.id.to_string(), check.status))
                .collect::<Vec<_>>()
        };
        let expected = [
            ("_service_maintenance:db".to_owned(), CheckStatus::Critical),
            ("disk".to_owned(), CheckStatus::Passing),
            ("service:db".to_owned(), CheckStatus::Warning),
        ];
        until("the catalog has the checks", async || {
            checks().await == expected
        })
        .await;

        me.set_tags(["primary"]).unwrap();
        me.set_meta("version", "2").unwrap();
        me.set_weight(9).unwrap();
        until("the weight has changed", async || {
            read().await[0]["Service"]["Weights"]["Passing"] == 9
        })
        .await;
        let service = &read().await[0]["Service"];
        assert_eq!(
            (&service["Tags"], &service["Meta"]["version"]),
            (&json!(["primary"]), &json!("2"))
        );
        assert_eq!(checks().await, expected);
    });
}
