//! Keys, typed values, events and config entries.

use std::time::Duration;

use callboard::client::{EventFilter, KvPut, KvRemove};
use callboard_proto::Index;
use callboard_proto::api::config::ConfigShown;
use callboard_proto::api::query::ReadOptions;
use serde_json::json;

use crate::contract::server::Server;
use crate::contract::{in_time, unique};

pub(crate) async fn keys_are_written_conditionally(server: &mut dyn Server) {
    let client = server.client();
    let kv = client.kv();
    let prefix = unique("kv");
    let key = |name: &str| format!("{prefix}/{name}");
    let read = ReadOptions::default();
    let cas = |index: u64| KvPut {
        cas: Some(Index(index)),
        ..KvPut::default()
    };
    assert!(
        kv.get(&key("a"), &read)
            .await
            .expect("the request succeeds")
            .value
            .is_none()
    );
    assert!(
        kv.put(&key("a"), "1", &cas(0))
            .await
            .expect("the request succeeds"),
        "the key did not exist"
    );
    let written = kv.get_bytes(&key("a")).await.expect("the request succeeds");
    assert_eq!(written.expect("the key exists").value, b"1");
    assert!(
        !kv.put(&key("a"), "2", &cas(0))
            .await
            .expect("the request succeeds"),
        "the key exists"
    );
    let flags = KvPut {
        flags: u64::MAX,
        ..KvPut::default()
    };
    assert!(
        kv.put(&key("b/c"), "", &flags)
            .await
            .expect("the request succeeds")
    );
    let row = kv
        .get(&key("a"), &read)
        .await
        .expect("the request succeeds")
        .value
        .expect("the key exists");
    assert_eq!(
        (row.bytes().expect("base64"), row.flags),
        (b"1".to_vec(), 0)
    );
    assert!(
        kv.put(&key("a"), "3", &cas(row.modify_index.0))
            .await
            .expect("the request succeeds")
    );
    assert!(
        !kv.delete(&key("a"), KvRemove::Cas(row.modify_index))
            .await
            .expect("the request succeeds"),
        "the key changed"
    );
    let listed = kv
        .list(&key(""), &read)
        .await
        .expect("the request succeeds")
        .value;
    assert_eq!(
        listed.iter().map(|row| &*row.key).collect::<Vec<_>>(),
        [key("a"), key("b/c")]
    );
    assert_eq!((listed[1].flags, &listed[1].value), (u64::MAX, &None));
    let keys = kv
        .keys(&key(""), Some("/"), &read)
        .await
        .expect("the request succeeds")
        .value;
    assert_eq!(keys, [key("a"), key("b/")]);
    assert!(
        kv.delete(&key(""), KvRemove::Prefix)
            .await
            .expect("the request succeeds")
    );
    assert!(
        kv.list(&key(""), &read)
            .await
            .expect("the request succeeds")
            .value
            .is_empty()
    );
    client.shutdown().await;
}

pub(crate) async fn reads_of_keys_block_until_a_change(server: &mut dyn Server) {
    let client = server.client();
    let key = unique("kv");
    let absent = client
        .kv()
        .get(&key, &ReadOptions::default())
        .await
        .expect("the request succeeds")
        .meta
        .index;
    assert!(absent > Index::ZERO);
    let waiting = |index: Index| ReadOptions {
        index: Some(index),
        wait: Some(Duration::from_secs(30)),
        ..ReadOptions::default()
    };
    let asked = tokio::spawn({
        let client = client.clone();
        let key = key.clone();
        async move {
            let mut index = absent;
            // A blocking read of an absent key may return once because of other keys.
            loop {
                let read = client
                    .kv()
                    .get(&key, &waiting(index))
                    .await
                    .expect("the request succeeds");
                if read.value.is_some() {
                    return read.meta.index;
                }
                index = read.meta.index;
            }
        }
    });
    client
        .kv()
        .put(&format!("{key}-other"), "1", &KvPut::default())
        .await
        .expect("writing succeeds");
    client
        .kv()
        .put(&key, "1", &KvPut::default())
        .await
        .expect("writing succeeds");
    let created = in_time("the key", asked)
        .await
        .expect("the task ends without a panic");
    let short = ReadOptions {
        wait: Some(Duration::from_millis(50)),
        ..waiting(created)
    };
    let unchanged = client
        .kv()
        .get(&key, &short)
        .await
        .expect("the request succeeds");
    assert_eq!(
        unchanged.meta.index, created,
        "the wait ends without a change"
    );
    client
        .kv()
        .put(&key, "1", &KvPut::default())
        .await
        .expect("writing succeeds");
    assert_eq!(
        client
            .kv()
            .get(&key, &ReadOptions::default())
            .await
            .expect("the request succeeds")
            .meta
            .index,
        created
    );
    client
        .kv()
        .delete(&key, KvRemove::One)
        .await
        .expect("deleting succeeds");
    let gone = in_time("the deletion", client.kv().get(&key, &waiting(created)))
        .await
        .expect("the request succeeds");
    assert!(gone.value.is_none() && gone.meta.index > created);
    client
        .kv()
        .delete(&format!("{key}-other"), KvRemove::One)
        .await
        .expect("deleting succeeds");
    client.shutdown().await;
}

pub(crate) async fn typed_values_are_watched(server: &mut dyn Server) {
    let client = server.client();
    let key = unique("value");
    let mut value = client.kv().watch::<u32>(&key).expect("watching succeeds");
    let mut all = client
        .kv()
        .watch_prefix::<u32>(&key)
        .expect("watching succeeds");
    in_time("the initial state", value.wait_for(|now| now.is_known))
        .await
        .expect("the watch is open");
    client
        .kv()
        .put_as(&key, &1u32)
        .await
        .expect("writing succeeds");
    in_time(
        "the value",
        value.wait_for(|now| now.value.as_deref() == Some(&1)),
    )
    .await
    .expect("the watch is open");
    client
        .kv()
        .put(&key, "x", &KvPut::default())
        .await
        .expect("writing succeeds");
    let bad = in_time(
        "the error for a malformed value",
        value.wait_for(|now| now.error.is_some()),
    )
    .await
    .expect("the watch is open");
    assert_eq!(bad.value.as_deref(), Some(&1));
    client
        .kv()
        .put_as(&key, &2u32)
        .await
        .expect("writing succeeds");
    in_time(
        "the valid value",
        value.wait_for(|now| now.value.as_deref() == Some(&2)),
    )
    .await
    .expect("the watch is open");
    client
        .kv()
        .put_as(&format!("{key}/x"), &3u32)
        .await
        .expect("writing succeeds");
    in_time(
        "both values",
        all.wait_for(|now| now.values.values().map(|value| **value).eq([2, 3])),
    )
    .await
    .expect("the watch is open");
    assert_eq!(
        client
            .kv()
            .update::<u32>(&key, |old| old.unwrap_or(0) + 5)
            .await
            .expect("updating succeeds"),
        7
    );
    client
        .kv()
        .delete(&key, KvRemove::Prefix)
        .await
        .expect("deleting succeeds");
    in_time("the deletion", value.wait_for(|now| now.value.is_none()))
        .await
        .expect("the watch is open");
    in_time("the deletions", all.wait_for(|now| now.values.is_empty()))
        .await
        .expect("the watch is open");
    client.shutdown().await;
}

pub(crate) async fn events_are_delivered_once(server: &mut dyn Server) {
    let client = server.client();
    let name = unique("event");
    client
        .events()
        .fire(&name, "before", &EventFilter::default())
        .await
        .expect("firing succeeds");
    let mut events = client
        .events()
        .watch(&name)
        .await
        .expect("listing succeeds");
    for payload in ["1", "2", "3"] {
        let fired = client
            .events()
            .fire(&name, payload, &EventFilter::default())
            .await
            .expect("firing succeeds");
        assert_eq!((fired.name, fired.version), (name.clone(), 1));
        client
            .events()
            .fire(&format!("{name}-other"), payload, &EventFilter::default())
            .await
            .expect("firing succeeds");
    }
    let mut seen = Vec::new();
    while seen.len() < 3 {
        seen.extend(
            in_time("events", events.next())
                .await
                .expect("listing succeeds"),
        );
    }
    let payloads: Vec<_> = seen
        .iter()
        .map(|event| event.bytes().expect("base64"))
        .collect();
    assert_eq!(payloads, [b"1", b"2", b"3"]);
    let listed = client
        .events()
        .list(&name, &ReadOptions::default())
        .await
        .expect("listing succeeds");
    assert_eq!((listed.value.len(), listed.value.last()), (4, seen.last()));
    assert_eq!(listed.meta.index, listed.value[3].list_index());
    client.shutdown().await;
}

pub(crate) async fn config_entries_are_listed_and_watched(server: &mut dyn Server) {
    let client = server.client();
    let name = unique("web");
    let mut rule = client
        .config_entries()
        .watch::<ConfigShown>("service-resolver", &name)
        .expect("watching succeeds");
    in_time(
        "the initial state",
        rule.wait_for(|now| now.is_known && now.value.is_none()),
    )
    .await
    .expect("the watch is open");
    let entries = client.config_entries();
    let entry = |timeout: &str| json!({"Kind": "service-resolver", "Name": name, "ConnectTimeout": timeout});
    let read = async || {
        entries
            .get::<ConfigShown>("service-resolver", &name)
            .await
            .expect("reading succeeds")
    };

    assert!(read().await.is_none());
    entries.put(&entry("5s")).await.expect("writing succeeds");
    let first = in_time("the config entry", rule.wait_for(|now| now.value.is_some()))
        .await
        .expect("the watch is open");

    let index = read().await.expect("it was written").index;
    assert!(
        entries
            .cas(&entry("6s"), index)
            .await
            .expect("writing succeeds")
    );
    assert!(
        !entries
            .cas(&entry("7s"), index)
            .await
            .expect("writing succeeds")
    );
    let second = in_time(
        "the changed config entry",
        rule.wait_for(|now| now.index > first.index),
    )
    .await
    .expect("the watch is open");
    let listed = client
        .config_entries()
        .list::<ConfigShown>("service-resolver", &ReadOptions::default())
        .await
        .expect("listed");
    assert!(
        listed
            .value
            .iter()
            .any(|entry| Some(entry) == second.value.as_deref())
    );

    entries
        .delete("service-resolver", &name)
        .await
        .expect("deleting succeeds");
    in_time("the deletion", rule.wait_for(|now| now.value.is_none()))
        .await
        .expect("the watch is open");
    client.shutdown().await;
}
