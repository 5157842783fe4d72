//! Which instance owns a key: the same result in every process, and no trace in any statistics.

use std::time::Duration;

use callboard::balance::{EndpointStats, Outcome, Owners, PickRequest, Policy};
use callboard::testing::{Fault, Registry};
use callboard::{CheckStatus, Client, Error, Registered, Service};
use tokio::time::{sleep, timeout};

const KEYS: usize = 100;

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("job-{number}"))
}

fn ids(owners: &Owners) -> Vec<String> {
    keys()
        .map(|key| owners.of(key).unwrap().id().to_owned())
        .collect()
}

fn owned(me: &Registered, owners: &Owners) -> Vec<String> {
    keys().filter(|key| me.owns(owners, key)).collect()
}

async fn owners_at(client: &Client) -> Owners {
    let mut ownership = client.watch("workers").unwrap().ownership();
    ownership.changed().await.unwrap()
}

fn three_workers() -> Registry {
    let registry = Registry::start();
    for port in 1..=3 {
        registry.add("workers", &format!("worker-{port}"), port);
    }
    registry
}

#[tokio::test(start_paused = true)]
async fn owners_are_the_same_in_every_zone_and_despite_ejections() {
    let registry = Registry::start();
    let mut workers = Vec::new();
    for (port, zone) in (1..).zip(["a", "a", "b", "b"]) {
        let client = registry.builder().zone(zone).build().unwrap();
        let service = Service::new("workers").id(format!("worker-{port}"));
        let me = client.register(service.port(port).meta("zone", zone));
        workers.push((me.await.unwrap(), client));
    }

    // Calls by key reach the owner, as long as the caller has no zone and no ejection.
    let observer = registry.client().unwrap();
    let due = ids(&owners_at(&observer).await);
    let balancer = observer.balancer("workers", Policy::DX_HASH).unwrap();
    for (key, due) in keys().zip(&due) {
        let request = PickRequest::key(key.as_bytes());
        let picked = balancer.pick_ready(&request).await.unwrap();
        assert_eq!(picked.endpoint().id(), due);
    }

    let mut all_owned = Vec::new();
    for (me, client) in &workers {
        let balancer = client.balancer("workers", Policy::DX_HASH).unwrap();
        let picked = balancer.pick_ready(&PickRequest::any()).await.unwrap();
        picked.finish(Outcome::ConnectFailed);

        let owners = owners_at(client).await;
        assert_eq!(owners.snapshot().ejected_len(), 1);
        assert_eq!(ids(&owners), due);
        all_owned.extend(owned(me, &owners));
    }
    all_owned.sort_by_key(|key| (key.len(), key.clone()));
    assert_eq!(all_owned, keys().collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_change_is_reported_only_if_it_concerns_owners() {
    let registry = three_workers();
    let client = registry.client().unwrap();
    let mut ownership = client.watch("workers").unwrap().ownership();
    assert!(ownership.current().of("job-1").is_none());
    let first = ids(&ownership.changed().await.unwrap());

    // By default a warning leaves the weight as it is.
    registry.set_status("worker-1", CheckStatus::Warning, "busy");
    let quiet = timeout(Duration::from_secs(60), ownership.changed()).await;
    assert!(quiet.is_err(), "{quiet:?}");

    registry.set_status("worker-1", CheckStatus::Critical, "down");
    let second = ids(&ownership.changed().await.unwrap());
    for (old, new) in first.iter().zip(&second) {
        assert_eq!(old != new, old == "worker-1");
    }

    registry.change(|state| state.alter("worker-2", |row| row.instance.weights.passing = 3));
    let third = ids(&ownership.changed().await.unwrap());
    assert_ne!(third, second);
    assert_eq!(ids(&ownership.current()), third);

    client.shutdown().await;
    assert!(matches!(ownership.changed().await, Err(Error::Closed)));
}

#[tokio::test(start_paused = true)]
async fn instances_with_one_id_on_two_nodes_own_different_keys() {
    for service in [Service::new("workers"), Service::new("workers").id("w")] {
        let registry = Registry::start();
        let mut workers = Vec::new();
        for (node, address) in [("n1", "10.0.0.1"), ("n2", "10.0.0.2")] {
            let client = registry.builder().node(node, address).build().unwrap();
            workers.push((client.register(service.clone()).await.unwrap(), client));
        }
        assert_eq!(workers[0].0.id(), workers[1].0.id());

        let owners = owners_at(&workers[0].1).await;
        let first = owned(&workers[0].0, &owners);
        let second = owned(&workers[1].0, &owners);
        assert!(!first.is_empty() && !second.is_empty());
        assert_eq!(first.len() + second.len(), KEYS);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_worker_has_its_keys_before_it_is_registered_and_the_old_one_loses_them() {
    let registry = three_workers();
    let service = Service::new("workers").id("worker-4").port(4);
    let client = registry.client().unwrap();
    let old = client.register(service.clone()).await.unwrap();
    let mut ownership = client.watch("workers").unwrap().ownership();
    let before = ownership.changed().await.unwrap();
    let due = owned(&old, &before);
    assert!(!due.is_empty());

    registry.fault("", "PUT /", Fault::Status(500, "No cluster leader"));
    let restarted = registry.client().unwrap();
    let new = restarted.register(service.in_background()).await.unwrap();
    assert_eq!(owned(&new, &before), due);

    registry.heal();
    let after = ownership.changed().await.unwrap();
    assert_eq!(owned(&new, &after), due);
    assert!(owned(&old, &after).is_empty());
}

#[tokio::test(start_paused = true)]
async fn neither_a_question_nor_an_unused_pick_is_a_failed_call() {
    let registry = three_workers();
    let client = registry.client().unwrap();
    let balancer = client.balancer("workers", Policy::DX_HASH).unwrap();
    let total = |count: fn(&EndpointStats) -> u64| -> u64 {
        let snapshot = balancer.snapshot();
        snapshot.members().iter().map(|m| count(m.stats())).sum()
    };
    ids(&owners_at(&client).await);
    assert_eq!(total(|stats| stats.calls()), 0);

    // A process that never records a response may hold its picks for any time.
    let pick = || balancer.pick(&PickRequest::key(b"job-1")).unwrap();
    let held = pick();
    sleep(Duration::from_secs(5)).await;
    drop(held);

    let called = pick();
    sleep(Duration::from_millis(10)).await;
    called.finish(Outcome::Success);
    for _ in 0..100 {
        drop(pick());
    }
    assert_eq!(total(|stats| stats.unanswered() + stats.failures()), 0);

    // A call of the application that hangs still counts.
    let given_up = pick();
    sleep(Duration::from_secs(1)).await;
    drop(given_up);
    assert_eq!(total(|stats| stats.unanswered()), 1);
}

#[test]
fn a_blocking_program_follows_the_owners() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let registry = runtime.block_on(async { three_workers() });
    let client = callboard::blocking::Client::new(registry.builder()).unwrap();
    let mut ownership = client.watch("workers").unwrap().ownership();
    assert!(ids(&ownership.changed().unwrap()).contains(&"worker-1".to_owned()));

    registry.remove("worker-1");
    let owners = ownership.changed_within(Duration::from_secs(60)).unwrap();
    assert!(!ids(&owners.unwrap()).contains(&"worker-1".to_owned()));
}
