//! Several processes of one service on one node: each has its own row, and none replaces or removes
//! that of another.

use std::collections::BTreeSet;
use std::time::Duration;

use callboard::registration::Phase;
use callboard::testing::{Fault, Registry, State};
use callboard::{Client, Registered, Service};

fn ids(registry: &Registry) -> BTreeSet<String> {
    registry.look(|state| {
        state
            .instances()
            .map(|row| row.instance.id.to_string())
            .collect()
    })
}

fn ports(state: &State) -> BTreeSet<u16> {
    state.instances().map(|row| row.instance.port).collect()
}

/// A process is a client of its own.
async fn start(registry: &Registry, service: Service) -> (Client, Registered) {
    let client = registry.client().unwrap();
    let registered = client.register(service).await.unwrap();
    (client, registered)
}

#[tokio::test(start_paused = true)]
async fn each_process_has_its_own_row_until_it_leaves() {
    let registry = Registry::start();
    let (first, me) = start(&registry, Service::new("web").port(80)).await;
    let (second, other) = start(&registry, Service::new("web").port(81)).await;
    assert_eq!((me.id(), other.id()), ("web", "web-81"));
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(registry.look(ports), [80, 81].into());
    assert_eq!(
        registry.count("PUT /v1/agent/service/register"),
        2,
        "neither replaces the other"
    );
    first.shutdown().await;
    assert_eq!(
        ids(&registry),
        ["web-81".to_owned()].into(),
        "the other one stays"
    );
    let (third, again) = start(&registry, Service::new("web").port(82)).await;
    assert_eq!(again.id(), "web", "the name is free again");
    for client in [second, third] {
        client.shutdown().await;
    }
    assert!(ids(&registry).is_empty());
}

#[tokio::test(start_paused = true)]
async fn processes_that_start_together_are_both_listed() {
    let registry = Registry::start();
    // Both look the ID up before one of them is registered.
    registry.fault_times(
        "",
        "GET /v1/agent/service/web",
        Fault::Slow(Duration::from_millis(50)),
        2,
    );
    let processes = [80, 81].map(|port| {
        let registry = registry.clone();
        tokio::spawn(async move { start(&registry, Service::new("web").port(port)).await })
    });
    registry
        .until(|state| ports(state) == [80, 81].into())
        .await;
    for process in processes {
        let (client, registered) = process.await.unwrap();
        assert_eq!(registered.state().phase, Phase::Registered);
        client.shutdown().await;
    }
    assert!(ids(&registry).is_empty(), "each removed its own row");
}

#[tokio::test(start_paused = true)]
async fn an_id_that_two_processes_were_given_is_used_by_one() {
    let registry = Registry::start();
    let service = |port| Service::new("web").id("web-1").port(port);
    let (first, me) = start(&registry, service(80)).await;
    let (second, _other) = start(&registry, service(81)).await;
    // The first one notices when it compares its row.
    registry
        .until(|state| ports(state) == [80, 81].into())
        .await;
    assert_eq!(me.id(), "web-1-80");
    first.shutdown().await;
    assert_eq!(ids(&registry), ["web-1".to_owned()].into());
    second.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_id_of_a_dead_process_is_taken_over() {
    let registry = Registry::start();
    let (first, me) = start(&registry, Service::new("web").port(80)).await;
    // A restarted process listens at the same address.
    let copy = registry.look(State::clone);
    drop(me);
    first.shutdown().await;
    registry.set_back(copy);
    let (second, me) = start(&registry, Service::new("web").port(80)).await;
    assert_eq!(me.id(), "web");
    let copy = registry.look(State::clone);
    drop(me);
    second.shutdown().await;
    registry.set_back(copy);
    // One at another port has to wait until the heartbeats are missing.
    tokio::time::sleep(Duration::from_secs(11)).await;
    let (third, me) = start(&registry, Service::new("web").port(81)).await;
    assert_eq!(
        (me.id(), ids(&registry)),
        ("web", ["web".to_owned()].into())
    );
    third.shutdown().await;
}
