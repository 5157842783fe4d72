//! The rows about targets, keys and connections that fail.

use std::time::Duration;

use callboard_tests::datacenter::WanServer;
use callboard_tests::port::free_port;
use serde_json::json;
use tower::BoxError;

use super::front::{Caller, Front, Options};
use super::{Cell, http_node, instance, row, row_at, until};

/// Runs a row, and then the sidecar's cell again with gRPC.
pub(super) fn row_with_grpc(
    feature: &str,
    case: impl AsyncFn(Cell<'_>, Options<'static>) -> Result<(), BoxError> + Sync,
) {
    row(feature, async |cell| case(cell, Options::default()).await);
    let node = http_node();
    let options = Options {
        grpc: true,
        ..Options::default()
    };
    let cell = Cell {
        front: Front::SidecarHttp,
        node: &node.http,
    };
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(case(cell, options))
        .unwrap();
}

/// Waits until twelve calls in a row succeed at an instance.
async fn until_all_reach(caller: &Caller, name: &str) {
    let mut in_row = 0;
    let mut key = 0;
    until(name, async || {
        key += 1;
        in_row = if caller
            .call("POST", &format!("/{key}"))
            .await
            .is_ok_and(|headers| headers["instance"] == name)
        {
            in_row + 1
        } else {
            0
        };
        in_row == 12
    })
    .await;
}

#[test]
fn no_unsent_call_is_lost_beside_a_failover_target() {
    row_with_grpc("failover", async |cell, options| {
        for name in ["a", "b", "c", "d"] {
            cell.register("", name, free_port());
        }
        cell.start("-new", &["standby"]).await;
        cell.write(
            "",
            "resolver",
            json!({"Failover": {"*": {"Service": cell.front.service() + "-new"}}}),
        );
        let caller = cell.caller(options).await?;
        // The later rounds meet the trials of the ejected instances.
        for _ in 0..3 {
            assert_eq!(caller.reached("POST", "/").await, "standby");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    });
}

#[test]
fn another_datacenter_is_a_name_and_a_failover_target_that_connections_leave_again() {
    let folder = tempfile::tempdir().unwrap();
    let [near, far] = ["dc1", "dc2"]
        .map(|name| WanServer::alone(name, folder.path(), &json!({"primary_datacenter": "dc1"})));
    far.link(&near);
    let far = &far.member.http;
    row_at(&near.member.http, "failover", async |cell| {
        Cell { node: far, ..cell }.start("", &["far"]).await;
        let name = format!("far.{}.service.dc2.consul", cell.front.service());
        assert_eq!(
            cell.caller(Options {
                name: Some(&name),
                ..Options::default()
            })
            .await?
            .reached("POST", "/")
            .await,
            "far"
        );

        cell.register("", "near", free_port());
        cell.write(
            "",
            "resolver",
            json!({"Failover": {"*": {"Datacenters": ["dc2"]}}}),
        );
        let caller = cell.caller(Options::default()).await?;
        until_all_reach(&caller, "far").await;
        let pooled = cell
            .caller(Options {
                pooled: true,
                removed_grace: Some(Duration::ZERO),
                ..Options::default()
            })
            .await?;
        until_all_reach(&pooled, "far").await;
        cell.start("", &["near"]).await;
        until_all_reach(&caller, "near").await;
        until_all_reach(&pooled, "near").await;
        Ok(())
    });
}

#[test]
fn calls_leave_a_target_whose_instances_all_fail() {
    row_with_grpc("failover", async |cell, options| {
        for name in ["a", "b"] {
            cell.register("", name, instance::broken().await.0);
        }
        cell.start("-new", &["standby"]).await;
        cell.write(
            "",
            "resolver",
            json!({"Failover": {"*": {"Service": cell.front.service() + "-new"}}}),
        );
        until_all_reach(&cell.caller(options).await?, "standby").await;
        Ok(())
    });
}

#[test]
fn a_canary_without_a_usable_instance_leaves_its_share_unless_it_is_strict() {
    row_with_grpc("rules", async |cell, options| {
        cell.start("", &["stable"]).await;
        let subsets = json!({
            "stable": {"Filter": "stable in Service.Tags"},
            "canary": {"Filter": "canary in Service.Tags"},
        });
        cell.write("", "resolver", json!({"Subsets": subsets}));
        let splits = ["stable", "canary"].map(|name| json!({"Weight": 50, "ServiceSubset": name}));
        cell.write("", "splitter", json!({"Splits": splits}));
        // First without an instance, then with a dead one.
        for _ in 0..2 {
            let caller = cell.caller(options).await?;
            for key in 0..12 {
                assert_eq!(
                    caller.call("POST", &format!("/{key}")).await?["instance"],
                    "stable"
                );
            }
            cell.register("", "canary", free_port());
        }
        cell.register("", "canary", instance::broken().await.0);
        until_all_reach(&cell.caller(options).await?, "stable").await;

        let _ = cell
            .node
            .put(
                &format!(
                    "/v1/agent/service/maintenance/{}-canary?enable=true",
                    cell.front.service()
                ),
                "",
            )
            .ok();
        cell.write(
            "",
            "resolver",
            json!({"Subsets": subsets, "Meta": {"callboard-strict-subsets": "true"}}),
        );
        let caller = cell.caller(options).await?;
        let mut key = 0..;
        until("a call to the strict subset fails", async || {
            caller
                .call("POST", &format!("/{}", key.next().unwrap()))
                .await
                .is_err()
        })
        .await;
        Ok(())
    });
}

#[test]
fn calls_leave_an_instance_that_closes_without_a_byte() {
    row_with_grpc("ejection", async |cell, options| {
        cell.start("", &["a"]).await;
        cell.register("", "mute", instance::mute().await);
        until_all_reach(&cell.caller(options).await?, "a").await;
        Ok(())
    });
}

#[test]
fn a_key_that_fails_everywhere_moves_no_other_key() {
    row_with_grpc("hashing", async |cell, options| {
        cell.start("", &["a", "b", "c"]).await;
        let caller = cell
            .caller(Options {
                hashing: true,
                ..options
            })
            .await?;
        let mut homes = Vec::new();
        for round in 0..2 {
            for key in 0..40 {
                homes.push(caller.call("POST", &format!("/{key}")).await?["instance"].clone());
                if round == 1 {
                    caller.call("POST", "/poison").await.unwrap_err();
                }
            }
        }
        assert_eq!(homes[..40], homes[40..]);
        Ok(())
    });
}

#[test]
fn a_connection_is_not_reused_near_its_announced_timeout() {
    row("retries", async |cell| {
        // The other fronts have no pool of ours with HTTP/1.1.
        if matches!(cell.front, Front::Http | Front::SidecarHttp) {
            cell.register("", "a", instance::closing_idle_connections().await);
            let caller = cell.caller(Options::default()).await?;
            caller.call("POST", "/").await?;
            tokio::time::sleep(Duration::from_millis(1_900)).await;
            caller.call("POST", "/").await?;
        }
        Ok(())
    });
}
