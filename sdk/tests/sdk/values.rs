//! Typed keys, config entries and events at a registry with faults.

use std::collections::BTreeMap;
use std::time::Duration;

use callboard::Error;
use callboard::client::EventFilter;
use callboard::testing::{Fault, Registry};
use callboard_proto::Index;
use callboard_proto::api::config::ConfigShown;
use callboard_proto::api::query::ReadOptions;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Limits {
    max: u32,
}

#[tokio::test(start_paused = true)]
async fn a_value_that_cannot_be_decoded_keeps_the_last_good_one() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let mut limits = client.kv().watch::<Limits>("app/limits").unwrap();
    assert!(
        limits
            .wait_for(|now| now.is_known)
            .await
            .unwrap()
            .value
            .is_none()
    );
    client
        .kv()
        .put_as("app/limits", &Limits { max: 1 })
        .await
        .unwrap();
    let first = limits.changed().await.unwrap();
    assert_eq!(first.value.as_deref(), Some(&Limits { max: 1 }));
    registry.change(|state| state.put("app/limits", b"{\"max\":"));
    let bad = limits.changed().await.unwrap();
    assert_eq!(
        (bad.value.as_deref(), bad.index),
        (Some(&Limits { max: 1 }), first.index)
    );
    assert!(matches!(bad.error.as_deref(), Some(Error::Decode { .. })));
    registry.fault("", "/", Fault::Close);
    tokio::time::sleep(Duration::from_secs(60)).await;
    registry.heal();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(
        matches!(
            limits.current().error.as_deref(),
            Some(Error::Decode { .. })
        ),
        "the value is still invalid after an outage"
    );
    client
        .kv()
        .put_as("app/limits", &Limits { max: 2 })
        .await
        .unwrap();
    let good = limits.wait_for(|now| now.error.is_none()).await.unwrap();
    assert_eq!(good.value.as_deref(), Some(&Limits { max: 2 }));
    registry.fault("", "/", Fault::Status(500, "No cluster leader"));
    let away = limits.wait_for(|now| now.error.is_some()).await.unwrap();
    assert_eq!(away.value, good.value, "an outage changes nothing");
    registry.heal();
    registry.change(|state| state.remove_key("app/limits"));
    assert!(
        limits
            .wait_for(|now| now.error.is_none() && now.value.is_none())
            .await
            .unwrap()
            .is_known
    );
    client.shutdown().await;
    assert!(matches!(limits.changed().await, Err(Error::Closed)));
    assert!(matches!(
        client.kv().watch::<Limits>("x"),
        Err(Error::Closed)
    ));
}

#[tokio::test(start_paused = true)]
async fn a_watch_of_a_prefix_tracks_each_key() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let decode = |bytes: &[u8]| Ok(std::str::from_utf8(bytes)?.parse::<u32>()?);
    let mut all = client.kv().watch_prefix_with("n/", decode).unwrap();
    for (key, value) in [("n/a", "1"), ("n/b", "2"), ("other", "3")] {
        registry.change(|state| state.put(key, value.as_bytes()));
    }
    let values = |now: &callboard::watch::Values<u32>| -> BTreeMap<String, u32> {
        now.values
            .iter()
            .map(|(key, value)| (key.clone(), **value))
            .collect()
    };
    let two = BTreeMap::from([("n/a".to_owned(), 1), ("n/b".to_owned(), 2)]);
    all.wait_for(|now| values(now) == two).await.unwrap();
    registry.change(|state| state.put("n/a", b"x"));
    let bad = all.wait_for(|now| !now.bad.is_empty()).await.unwrap();
    assert_eq!(
        (values(&bad), bad.bad.keys().next().unwrap().as_str()),
        (two, "n/a")
    );
    registry.change(|state| state.remove_key("n/a"));
    let one = all.wait_for(|now| now.bad.is_empty()).await.unwrap();
    assert_eq!(values(&one), BTreeMap::from([("n/b".to_owned(), 2)]));
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_updates_are_not_lost() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    assert!(client.kv().cas_as("n", &0u32, Index::ZERO).await.unwrap());
    assert!(!client.kv().cas_as("n", &9u32, Index::ZERO).await.unwrap());
    let mut writers = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let client = client.clone();
        writers.spawn(async move {
            client
                .kv()
                .update::<u32>("n", |old| old.unwrap_or(0) + 1)
                .await
                .unwrap()
        });
    }
    let mut written = writers.join_all().await;
    written.sort_unstable();
    assert_eq!(written, [1, 2, 3, 4, 5, 6, 7, 8]);
    let last = client.kv().get_as::<u32>("n").await.unwrap().unwrap();
    assert_eq!(last.value, 8);
    assert!(client.kv().cas_as("n", &9u32, last.index).await.unwrap());
    registry.change(|state| state.put("n", b"x"));
    assert!(matches!(
        client.kv().get_as::<u32>("n").await,
        Err(Error::Decode { .. })
    ));
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_of_a_config_entry_returns_each_change() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let mut entry = client
        .config_entries()
        .watch::<ConfigShown>("service-resolver", "web")
        .unwrap();
    assert!(
        entry
            .wait_for(|now| now.is_known)
            .await
            .unwrap()
            .value
            .is_none()
    );
    let put = |timeout: &str| {
        let entry = serde_json::json!({
            "Kind": "service-resolver",
            "Name": "web",
            "ConnectTimeout": timeout,
        });
        assert!(registry.change(|state| state.put_config(entry)));
    };
    put("5s");
    let first = entry.changed().await.unwrap().value.clone().unwrap();
    put("6s");
    let second = entry.changed().await.unwrap().value.clone().unwrap();
    assert!(second.modify_index > first.modify_index && second.entry != first.entry);
    let listed = client
        .config_entries()
        .list::<ConfigShown>("service-resolver", &ReadOptions::default())
        .await
        .unwrap();
    assert_eq!(listed.value, [(*second).clone()]);
    registry.change(|state| state.delete_config("service-resolver", "web"));
    assert!(entry.changed().await.unwrap().value.is_none());
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn events_are_received_once_and_in_order() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    registry.change(|state| state.fire("deploy", b"old"));
    let mut events = client.events().watch("deploy").await.unwrap();
    for payload in ["1", "2"] {
        client
            .events()
            .fire("deploy", payload, &EventFilter::default())
            .await
            .unwrap();
        client
            .events()
            .fire("other", payload, &EventFilter::default())
            .await
            .unwrap();
    }
    let mut seen = Vec::new();
    while seen.len() < 2 {
        seen.extend(
            events
                .next()
                .await
                .unwrap()
                .iter()
                .map(|event| event.bytes().unwrap()),
        );
    }
    assert_eq!(seen, [b"1", b"2"]);
    registry.fault("", "/", Fault::Close);
    let waiting = tokio::spawn(async move {
        let next = events.next().await.unwrap();
        (next, events)
    });
    tokio::time::sleep(Duration::from_secs(60)).await;
    registry.change(|state| state.fire("deploy", b"3"));
    registry.heal();
    let (next, mut events) = waiting.await.unwrap();
    assert_eq!(
        next.iter()
            .map(|event| event.bytes().unwrap())
            .collect::<Vec<_>>(),
        [b"3"]
    );
    assert!(
        tokio::time::timeout(Duration::from_secs(600), events.next())
            .await
            .is_err(),
        "no event is received twice"
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn null_is_an_empty_list_or_map() {
    let rows = br#"[{
        "Node": {"Node": "n1", "Address": "10.0.0.1", "TaggedAddresses": null, "Meta": null},
        "Service": {"ID": "web", "Service": "web", "Tags": null, "Meta": null},
        "Checks": [{"Node": "n1", "CheckID": "c", "Name": "c", "Status": "passing", "ServiceTags": null}]
    }, {
        "Node": {"Node": "n2", "Address": "10.0.0.2"},
        "Service": {"ID": "web", "Service": "web"},
        "Checks": null
    }]"#;
    assert_eq!(
        callboard::internal::watch::endpoints(rows).unwrap().len(),
        2
    );
    assert!(
        callboard::internal::watch::endpoints(b"null")
            .unwrap()
            .is_empty()
    );

    let registry = Registry::start();
    let client = registry.client().unwrap();
    registry.fault("", "/", Fault::Status(200, "null\n"));
    assert!(client.status().peers().await.unwrap().is_empty());
    assert!(client.agent().services().await.unwrap().is_empty());
    assert!(
        client.status().leader().await.is_err(),
        "a text is not a list"
    );
}

#[tokio::test(start_paused = true)]
async fn a_folder_is_no_setting_and_a_leading_slash_is_ignored() {
    let registry = Registry::start();
    registry.change(|state| state.put("app/", b""));
    registry.change(|state| state.put("app/a", b"1"));
    let client = registry.client().unwrap();
    let second = Duration::from_secs(1);

    for prefix in ["app/", "/app/"] {
        let mut watch = client.kv().watch_prefix::<u32>(prefix).unwrap();
        let all = watch.ready(second).await.unwrap();
        assert_eq!(Vec::from_iter(all.values.keys()), ["app/a"]);
        assert!(all.bad.is_empty(), "{:?}", all.bad);
    }

    let mut one = client.kv().watch::<u32>("/app/a").unwrap();
    assert_eq!(*one.ready(second).await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn ready_says_once_why_a_value_is_not_usable() {
    let registry = Registry::start();
    registry.change(|state| state.put("limits", b"{}"));
    let client = registry.client().unwrap();

    let mut limits = client.kv().watch::<Limits>("limits").unwrap();
    let error = limits.ready(Duration::from_secs(1)).await.unwrap_err();
    assert!(error.to_string().contains("missing field `max`"), "{error}");
    assert_eq!(callboard::internal::chain(&error), error.to_string());
}
