//! Each handle keeps working after its client is dropped, and the work ends with the handle.

use std::time::Duration;

use callboard::balance::{PickRequest, Policy};
use callboard::testing::Registry;
use callboard::{Drain, Service};
use tokio::time::sleep;

/// Longer than any TTL, and than the wait of a blocking query.
const LONG: Duration = Duration::from_secs(700);

async fn assert_silent(registry: &Registry) {
    sleep(LONG).await;
    let requests = registry.count("");
    sleep(LONG).await;
    assert_eq!(registry.count(""), requests, "{:?}", registry.log().last());
}

#[tokio::test(start_paused = true)]
async fn watches_and_balancers_outlive_their_client() {
    let registry = Registry::start();
    let client = || registry.client().unwrap();
    let watch = client().watch("web").unwrap();
    let direct = client().balancer("web", Policy::default()).unwrap();
    let of_watch = client().watch("web").unwrap().balancer(Policy::default());
    let service = client().service("web").unwrap();
    assert!(service.get("/").hash_key("a").send().await.is_err());
    sleep(LONG).await;
    registry.add("web", "web-1", 80);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(watch.snapshot().members().len(), 1);
    for balancer in [direct, of_watch] {
        assert_eq!(
            balancer.pick(&PickRequest::any()).unwrap().endpoint().id(),
            "web-1"
        );
    }
    drop((watch, service));
    assert_silent(&registry).await;
}

#[tokio::test(start_paused = true)]
async fn registrations_locks_and_keys_outlive_their_client() {
    let registry = Registry::start();
    let client = || registry.client().unwrap();
    let me = client()
        .register(Service::new("web").port(80))
        .await
        .unwrap();
    let held = client().lock("lock").acquire().await.unwrap();
    let mut key = client().kv().watch::<u32>("key").unwrap();
    registry.remove("web");
    sleep(Duration::from_secs(100)).await;
    client().kv().put_as("key", &7).await.unwrap();
    key.wait_for(|key| key.value.as_deref() == Some(&7))
        .await
        .unwrap();
    assert!(held.is_held() && held.release().await.unwrap());
    assert!(registry.has("web") && me.drain(Drain::default()).await.deregistered);
    drop(key);
    assert_silent(&registry).await;
}

#[test]
fn a_watch_depends_on_no_runtime_of_the_application() {
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
    };
    let server = tokio::runtime::Runtime::new().unwrap();
    let registry = server.block_on(async { Registry::start() });
    let address = server.block_on(registry.listen()).unwrap();
    let client = callboard::Client::builder()
        .server(format!("http://{address}"))
        .request_timeout(LONG)
        .build()
        .unwrap();
    // This runtime opens the first connection, and is never driven again.
    let idle = runtime();
    idle.block_on(client.kv().put_as("key", &1)).unwrap();
    let (of_ended, mut key) = runtime().block_on(async {
        (
            client.watch("web").unwrap(),
            client.kv().watch::<u32>("key").unwrap(),
        )
    });
    client.service("db").unwrap();
    for mut watch in [of_ended, client.watch("db").unwrap()] {
        let service = watch.snapshot().service().to_string();
        registry.add(&service, &service, 80);
        runtime()
            .block_on(watch.ready(1, Duration::from_secs(60)))
            .unwrap();
    }
    runtime().block_on(client.kv().put_as("key", &2)).unwrap();
    runtime()
        .block_on(key.wait_for(|key| key.value.as_deref() == Some(&2)))
        .unwrap();
    runtime().block_on(client.shutdown());
}
