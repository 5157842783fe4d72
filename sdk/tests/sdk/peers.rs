//! Clients of one service that coordinate: numbers in the group and subsets, at the registry in
//! memory.
//!
//! Time is paused; every wait is for a state.

use std::collections::BTreeMap;
use std::time::Duration;

use callboard::Client;
use callboard::balance::{Balancer, BalancerSettings, PickRequest, Policy};
use callboard::testing::Registry;

const CLIENTS: &str = "callboard/clients/web/";

fn add(registry: &Registry, count: u16) {
    (0..count).for_each(|n| registry.add("web", &format!("web-{n:02}"), 8000 + n));
}

fn keys(state: &callboard::testing::State, prefix: &str) -> Vec<String> {
    state
        .keys()
        .filter(|key| key.starts_with(prefix))
        .map(ToOwned::to_owned)
        .collect()
}

fn chosen(balancer: &Balancer, picks: usize) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for _ in 0..picks {
        let id = balancer
            .choose(&PickRequest::any(), |member| {
                member.endpoint().id().to_owned()
            })
            .expect("an endpoint is available");
        *counts.entry(id).or_default() += 1;
    }
    counts
}

/// Runs tasks until the state is as wanted. The passing time is paused and costs nothing.
async fn until(mut wanted: impl FnMut() -> bool) {
    let reached = async {
        while !wanted() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    assert!(
        tokio::time::timeout(Duration::from_secs(120), reached)
            .await
            .is_ok(),
        "the state was not reached"
    );
}

#[tokio::test(start_paused = true)]
async fn clients_number_themselves_and_spread_connections_evenly() {
    let registry = Registry::start();
    add(&registry, 10);
    let clients: Vec<Client> = (0..20).map(|_| registry.client().unwrap()).collect();
    let mut balancers = Vec::new();
    for client in &clients {
        let settings = BalancerSettings::new(Policy::RoundRobin).subset(3);
        balancers.push(client.balancer("web", settings).unwrap());
        client
            .watch("web")
            .unwrap()
            .ready(10, Duration::from_secs(10))
            .await
            .unwrap();
    }
    registry
        .until(|state| keys(state, CLIENTS).len() == 20)
        .await;
    // 20 · 3 connections over 10 servers.
    let even = || {
        let mut connections: BTreeMap<String, usize> = BTreeMap::new();
        balancers
            .iter()
            .flat_map(|b| chosen(b, 60).into_keys())
            .for_each(|id| *connections.entry(id).or_default() += 1);
        connections.len() == 10 && connections.values().all(|count| *count == 6)
    };
    until(even).await;
    for client in clients {
        client.shutdown().await;
    }
    assert!(
        registry.look(|state| keys(state, CLIENTS)).is_empty(),
        "the numbers are freed with their sessions"
    );
}

#[tokio::test(start_paused = true)]
async fn the_number_of_a_dropped_client_is_used_again() {
    let registry = Registry::start();
    add(&registry, 4);
    let settings = || BalancerSettings::new(Policy::RoundRobin).subset(2);
    let first = registry.client().unwrap();
    let second = registry.client().unwrap();
    let balancer = first.balancer("web", settings()).unwrap();
    registry
        .until(|state| keys(state, CLIENTS).len() == 1)
        .await;
    let _other = second.balancer("web", settings()).unwrap();
    registry
        .until(|state| keys(state, CLIENTS).len() == 2)
        .await;
    drop((first, balancer));
    registry
        .until(|state| keys(state, CLIENTS) == [format!("{CLIENTS}0")])
        .await;
    second.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_deleted_number_is_taken_again_and_a_lost_registry_changes_no_subset() {
    let registry = Registry::start();
    add(&registry, 8);
    let client = registry.client().unwrap();
    let balancer = client
        .balancer("web", BalancerSettings::new(Policy::RoundRobin).subset(3))
        .unwrap();
    registry
        .until(|state| keys(state, CLIENTS).len() == 1)
        .await;
    let other = registry.client().unwrap();
    other
        .kv()
        .delete(&format!("{CLIENTS}0"), callboard::client::KvRemove::One)
        .await
        .unwrap();
    registry
        .until(|state| keys(state, CLIENTS).len() == 1)
        .await;
    let before = chosen(&balancer, 60);
    assert_eq!(before.len(), 3);
    registry.lose_data();
    add(&registry, 8);
    registry
        .until(|state| keys(state, CLIENTS).len() == 1)
        .await;
    assert_eq!(chosen(&balancer, 60), before);
    client.shutdown().await;
}
