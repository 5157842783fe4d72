//! Rules that lead to other datacenters, as the SDK and `resolve` follow them.

use std::process::Command;
use std::time::Duration;

use callboard::Client;
use callboard::balance::Policy;
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::spill::{Capacity, Spill};
use callboard_tests::backend::Backend;
use callboard_tests::datacenter::WanServer;
use callboard_tests::member::LONG;
use callboard_tests::process::succeed;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

fn resolver(meta: &Value) -> Value {
    json!({
        "Kind": "service-resolver",
        "Name": "web",
        "Failover": {"*": {"Datacenters": ["dc1", "dc2"]}},
        "Meta": meta,
    })
}

#[test]
fn shares_follow_the_capacity_and_return_slowly() {
    let entry = resolver(&json!({"callboard-spill-below": "80"})).to_string();
    let Ok(ConfigEntry::Resolver(entry)) = ConfigEntry::parse(entry.as_bytes()) else {
        panic!("the entry is valid")
    };
    let spill = Spill::of(&entry, true);
    let of_ten = |usable: u32| {
        let mut capacity = Capacity::default();
        (0..10).for_each(|number| capacity.add((number < usable).into(), 1));
        capacity
    };
    let half_way = spill.ceiling(0.0, Duration::from_secs(15));
    for (usable, ceiling, expected) in [
        ([8, 10, 10], 1.0, [1.0, 0.0, 0.0]),
        ([4, 2, 10], 1.0, [0.5, 0.25, 0.25]),
        ([1, 0, 3], 1.0, [0.25, 0.0, 0.75]),
        ([0, 0, 0], 1.0, [1.0, 0.0, 0.0]),
        ([10, 10, 10], half_way, [0.5, 0.5, 0.0]),
        ([10, 0, 0], 0.0, [1.0, 0.0, 0.0]),
    ] {
        assert_eq!(
            spill.shares(&usable.map(of_ten), ceiling),
            expected.to_vec(),
            "{usable:?}"
        );
    }
}

#[test]
fn invalid_keys_are_refused_by_name() {
    for (key, value) in [
        ("spill-below", "0"),
        ("spill-bellow", "70"),
        ("failover-dc1", "a b"),
        ("policy-dc1", "best"),
    ] {
        let entry = resolver(&json!({format!("callboard-{key}"): value})).to_string();
        assert!(
            ConfigEntry::parse(entry.as_bytes())
                .unwrap_err()
                .to_string()
                .contains(key)
        );
    }
}

#[test]
fn calls_prefer_live_links_and_go_on_from_the_cache() {
    let folder = tempfile::tempdir().unwrap();
    let mut servers =
        ["dc1", "dc2", "dc3"].map(|name| WanServer::alone(name, folder.path(), &json!({})));
    let _backends = [&servers[1], &servers[2]].map(|server| {
        server.link(&servers[0]);
        let backend = Backend::start(&server.datacenter);
        server.member.http.put_json(
            "/v1/agent/service/register",
            &json!({"Name": "web", "Port": backend.address.port()}),
        );
        backend
    });
    let http = servers[0].member.http;
    let cache = folder.path().join("cache");
    let meta = json!({"callboard-failover-dc1": "dc9,dc3,dc2", "callboard-policy-dc3": "maglev"});
    http.put_json("/v1/config", &resolver(&meta));
    let redirect = json!({"Service": "web", "Datacenter": "dc2"});
    http.put_json(
        "/v1/config",
        &json!({"Kind": "service-resolver", "Name": "moved", "Redirect": redirect}),
    );
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let start = || {
        Client::builder()
            .server(http.address.to_string())
            .cache_dir(&cache)
            .build()
            .unwrap()
    };
    let until_served = |client: &Client, name: &str, by: &str| {
        let service = client.http::<String>(name, Policy::default()).unwrap();
        let call = async || service.get("/").await.ok()?.into_body().text().await.ok();
        wait::until_true(&format!("{name} from {by}"), LONG, || {
            runtime.block_on(call()).as_deref() == Some(by)
        });
        service
            .targets()
            .into_iter()
            .find(|target| target.is_active)
            .unwrap()
    };
    let client = start();
    assert_eq!(
        until_served(&client, "web", "dc3").balancer.policy().name(),
        Policy::Maglev.name()
    );
    until_served(&client, "moved", "dc2");

    servers[2].member.process.kill();
    until_served(&client, "web", "dc2");
    assert_eq!(
        http.get("/v1/resolve/web").ok().json()["Instances"][0]["Service"],
        "web.service.dc2.consul"
    );
    let said = succeed(Command::new(binaries::control()).args([
        "resolve",
        "-explain",
        "-http-addr",
        &http.address.to_string(),
        "web",
    ]));
    assert!(
        said.contains("its failover web.service.dc2.consul is used"),
        "{said}"
    );

    runtime.block_on(client.shutdown());
    servers[0].member.process.kill();
    until_served(&start(), "web", "dc3");
}
