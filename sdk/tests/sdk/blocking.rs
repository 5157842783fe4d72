//! The blocking client, on plain threads and inside a runtime. Each handle is used without its
//! client.

use std::time::Duration;

use callboard::balance::{PickRequest, Policy};
use callboard::blocking::Client;
use callboard::testing::Registry;
use callboard::{Drain, Service};
use callboard_tests::wait;
use tokio::runtime::{Builder, Runtime};

use crate::request_builder::serve_users;

const LIMIT: Duration = Duration::from_secs(30);

/// Runs a case with a registry and the service `users`, which have a runtime of their own.
fn with_servers(case: impl FnOnce(&Registry, &dyn Fn() -> Client)) {
    let runtime = Runtime::new().unwrap();
    let registry = runtime.block_on(async { Registry::start() });
    let address = runtime.block_on(registry.listen()).unwrap().to_string();
    let _serving = runtime.block_on(serve_users(&registry.client().unwrap()));
    case(&registry, &|| {
        Client::new(
            callboard::Client::builder()
                .server(&address)
                .discover_timeout(LIMIT),
        )
        .unwrap()
    });
}

fn use_everything(registry: &Registry, client: &dyn Fn() -> Client) {
    let mut watch = client().watch("db").unwrap();
    let balancer = client().balancer("db", Policy::default()).unwrap();
    let me = client().register(Service::new("db").port(5432)).unwrap();
    watch.ready(1, LIMIT).unwrap();
    wait::until_true("the balancer to follow", LIMIT, || {
        balancer.pick(&PickRequest::any()).is_ok()
    });
    me.set_tags(["primary"]).unwrap();
    me.synced().unwrap();
    while watch
        .changed_within(LIMIT)
        .unwrap()
        .unwrap()
        .members()
        .get(0)
        .unwrap()
        .endpoint()
        .tags()
        != ["primary"]
    {}
    assert!(
        me.drain(Drain {
            settle: Duration::ZERO,
            ..Drain::default()
        })
        .deregistered
    );

    let users = client().service("users").unwrap();
    // More calls than the budget of a task allows.
    for count in 0..150 {
        assert_eq!(
            users
                .post("/echo")
                .json(&count)
                .timeout(LIMIT)
                .send()
                .unwrap()
                .json::<u32>()
                .unwrap(),
            count
        );
    }
    let long = "x".repeat(1 << 20);
    drop(users.post("/echo").body(long.clone()).send().unwrap());
    let reader = users
        .post("/echo")
        .body(long.clone())
        .send()
        .unwrap()
        .into_reader();
    drop(users);
    assert!(std::io::read_to_string(reader).unwrap() == long);

    let mut key = client().kv().watch::<u32>("count").unwrap();
    client().kv().put_as("count", &1).unwrap();
    let written = client().kv().get_bytes("count").unwrap().unwrap();
    assert_eq!(written.value, b"1");
    assert_eq!(*key.ready(LIMIT).unwrap(), 1);
    let mut all = client().kv().watch_prefix::<u32>("co").unwrap();
    assert_eq!(*all.ready(LIMIT).unwrap().values["count"], 1);
    assert_eq!(
        client()
            .kv()
            .update("count", |count: Option<u32>| count.unwrap() + 1)
            .unwrap(),
        2
    );
    key.wait_for(|key| key.value.as_deref() == Some(&2))
        .unwrap();
    assert!(
        key.changed_within(Duration::from_millis(10))
            .unwrap()
            .is_none()
    );

    let locking = client();
    let lock = || {
        locking
            .run(|client| async { client.lock("lock").acquire_within(LIMIT).await })
            .unwrap()
    };
    drop(lock());
    assert!(lock().is_held());

    drop(client().register(Service::new("job").port(1)).unwrap());
    wait::until_true("the dropped instance to leave", LIMIT, || {
        !registry.has("job")
    });
}

#[test]
fn it_works_without_a_runtime() {
    with_servers(use_everything);
}

#[test]
fn it_works_inside_a_runtime() {
    let runtime = Builder::new_current_thread().build().unwrap();
    with_servers(|registry, client| runtime.block_on(async { use_everything(registry, client) }));
}
