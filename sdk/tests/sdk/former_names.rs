//! The methods that `Client` had before they were grouped do what the groups do, and the former
//! paths of modules name the same types.

#![allow(deprecated, reason = "the former names are tested")]

use std::any::TypeId;
use std::time::Duration;

use callboard::balance::Policy;
use callboard::http::Method;
use callboard::testing::Registry;
use callboard_proto::api::query::ReadOptions;

#[tokio::test(start_paused = true)]
async fn former_methods_reach_the_groups() {
    let registry = Registry::start();
    registry.add("web", "web-1", 80);
    let client = registry.client().unwrap();
    let options = ReadOptions::default();

    client.kv_put_as("limit", &1).await.unwrap();
    let read = client.kv().get_as::<u32>("limit").await.unwrap().unwrap();
    assert!(client.kv_cas_as("limit", &2, read.index).await.unwrap());
    let mut limit = client.watch_key::<u32>("limit").unwrap();
    assert_eq!(*limit.ready(Duration::from_secs(60)).await.unwrap(), 2);

    let raw = client.request(Method::GET, "/v1/kv/limit", "").await;
    assert!(raw.unwrap().status.is_success());
    let instances = client.health_service("web", true, &options).await.unwrap();
    assert_eq!(instances.value.len(), 1);
    let services = client.catalog_services(&options).await.unwrap();
    assert!(services.value.contains_key("web"));

    let _balancer = client.balancer("web", Policy::default()).unwrap();
    assert_eq!(client.balancers().len(), 1);
    assert_eq!(client.watches().len(), 1);
}

#[test]
fn former_paths_name_the_same_types() {
    use callboard::{backoff, balance, call, catalog, connect, endpoint, http, request, watch};

    fn assert_same<Former: 'static, Present: 'static>() {
        assert_eq!(TypeId::of::<Former>(), TypeId::of::<Present>());
    }

    assert_same::<backoff::Backoff, call::Backoff>();
    assert_same::<catalog::Snapshot, watch::Snapshot>();
    assert_same::<connect::Connector, call::Connector>();
    assert_same::<endpoint::Outcome, balance::Outcome>();
    assert_same::<request::Response, http::Response>();
}

/// `cargo verify long semver` cannot follow this enum into `proto`.
#[test]
fn the_algorithms_of_rules_keep_their_path_their_variants_and_their_traits() {
    use callboard::route::Algorithm::{self, LeastRequest, Maglev, Random, RingHash, RoundRobin};

    let all = [Random, RoundRobin, LeastRequest, RingHash, Maglev];
    let positions = all.map(|algorithm: Algorithm| match algorithm {
        Random => 0,
        RoundRobin => 1,
        LeastRequest => 2,
        RingHash => 3,
        Maglev => 4,
    });
    assert_eq!(all.map(|algorithm| algorithm as u8), positions);
    assert_eq!(std::collections::HashSet::from(all).len(), 5, "{all:?}");
}
