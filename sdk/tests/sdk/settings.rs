//! Keys as the settings of a process: the first value, the log, the cache file, and a loss of data.

use std::cell::RefCell;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use callboard::testing::{Fault, Registry};
use callboard::{Client, Error};
use serde_json::{Value, json};
use tokio::time::sleep;
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing::{Dispatch, Level};

use crate::world::{Action, World};

const SECOND: Duration = Duration::from_secs(1);
/// Longer than every pause of a watch.
const LONG: Duration = Duration::from_secs(120);

thread_local! {
    static LOG: RefCell<Vec<u8>> = RefCell::default();
}

/// Records the warnings of this thread.
struct Warnings {
    _default: DefaultGuard,
    // While there is only one subscriber, `tracing` lets the first thread that reaches an event
    // decide for all threads whether it is wanted.
    _second: Dispatch,
}

struct LogWriter;

impl io::Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.with_borrow_mut(|log| log.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Warnings {
    fn record() -> Self {
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(Level::WARN)
            .with_ansi(false)
            .with_writer(|| LogWriter);
        Self {
            _second: Dispatch::new(NoSubscriber::new()),
            _default: tracing::subscriber::set_default(subscriber.finish()),
        }
    }

    /// Returns the warnings about keys since the last call, after the watches have settled.
    async fn take(&self) -> Vec<String> {
        sleep(LONG).await;
        let log = String::from_utf8(LOG.take()).unwrap();
        let lines = log.lines().filter(|line| line.contains("key"));
        lines.map(str::to_owned).collect()
    }
}

fn put(registry: &Registry, key: &str, value: &str) {
    registry.change(|state| state.put(key, value.as_bytes()));
}

fn caching(registry: &Registry, directory: &Path) -> Client {
    let builder = registry.builder().cache_dir(directory).cache_keys("app/");
    builder.build().unwrap()
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let files = directory.read_dir().unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

#[tokio::test(start_paused = true)]
async fn ready_waits_for_the_first_value_or_says_why_there_is_none() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let mut key = client.kv().watch::<u32>("app/max").unwrap();
    let error = key.ready(SECOND).await.unwrap_err();
    assert!(error.is_timeout());
    assert_eq!(
        error.to_string(),
        r#"waiting for key "app/max": it does not exist after 1s"#
    );

    put(&registry, "app/max", "x");
    let Err(Error::NoValue { source, .. }) = key.ready(SECOND).await else {
        panic!("a bad value is no first value");
    };
    assert!(matches!(source.as_deref(), Some(Error::Decode { .. })));

    registry.fault("", "/", Fault::Status(403, "Permission denied"));
    let mut prefix = client.kv().watch_prefix::<u32>("none/").unwrap();
    let Err(Error::NoValue { source, .. }) = prefix.ready(SECOND).await else {
        panic!("the prefix is unknown");
    };
    assert_eq!(source.unwrap().status().unwrap(), 403);

    registry.heal();
    put(&registry, "app/max", "7");
    assert_eq!(*key.ready(LONG).await.unwrap(), 7);
    assert!(prefix.ready(LONG).await.unwrap().values.is_empty());

    let mut absent = client.kv().watch::<u32>("absent").unwrap();
    client.shutdown().await;
    assert!(matches!(absent.ready(LONG).await, Err(Error::Closed)));
}

#[tokio::test(start_paused = true)]
async fn a_bad_value_an_outage_and_a_refusal_are_logged_once_by_each_watch() {
    let warnings = Warnings::record();
    let registry = Registry::start();
    let client = registry.client().unwrap();
    put(&registry, "app/max", "1");
    let key = client.kv().watch::<u32>("app/max").unwrap();
    let _prefix = client.kv().watch_prefix::<u32>("app/").unwrap();
    assert_eq!(warnings.take().await, [""; 0]);

    let expect_twice = async |wanted: &str| {
        let lines = warnings.take().await;
        assert_eq!(lines.len(), 2, "{lines:#?}");
        for line in lines {
            assert!(line.contains(wanted) && !line.contains("secret"), "{line}");
        }
    };

    put(&registry, "app/max", r#""secret, expected by none""#);
    expect_twice(r#"the last good one key="app/max" error="expected u32 at line 1"#).await;
    put(&registry, "app/other", "2");
    assert_eq!(warnings.take().await, [""; 0], "the bad value is the same");

    registry.fault("", "/", Fault::Status(500, "No cluster leader"));
    expect_twice("No cluster leader").await;
    registry.heal();
    registry.fault("", "/", Fault::Status(403, "Permission denied"));
    expect_twice("403 Forbidden").await;
    assert_eq!(key.current().value.as_deref(), Some(&1));
}

#[tokio::test(start_paused = true)]
async fn keys_that_the_token_may_not_read_are_logged_once() {
    let warnings = Warnings::record();
    let world = World::new(|_, _| {
        let headers = vec![
            ("x-consul-index", "7".to_owned()),
            ("x-consul-knownleader", "true".to_owned()),
            ("x-consul-results-filtered-by-acls", "true".to_owned()),
        ];
        Action::Respond(404, headers)
    });
    let builder = Client::builder().server("one:1").dialer(world.dialer());
    let client = builder.build().unwrap();
    let _prefix = client.kv().watch_prefix::<u32>("app/").unwrap();

    let lines = warnings.take().await;
    assert_eq!(lines.len(), 1, "{lines:#?}");
    assert!(lines[0].contains("the token may not read"), "{lines:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_new_value_with_the_old_index_is_taken() {
    let registry = Registry::start();
    let write = |version: u32| {
        put(&registry, "app/max", &version.to_string());
        let entry =
            json!({"Kind": "service-defaults", "Name": "web", "Meta": {"v": version.to_string()}});
        assert!(registry.change(|state| state.put_config(entry)));
    };
    write(1);
    let client = registry.client().unwrap();
    let mut key = client.kv().watch::<u32>("app/max").unwrap();
    let prefix = client.kv().watch_prefix::<u32>("app/").unwrap();
    let entry = client
        .config_entries()
        .watch::<Value>("service-defaults", "web")
        .unwrap();
    key.ready(SECOND).await.unwrap();
    let old_index = key.current().index;

    registry.fault("", "/", Fault::Close);
    sleep(LONG).await;
    registry.lose_data();
    write(2);
    registry.heal();
    sleep(LONG).await;

    assert_eq!(key.current().index, old_index);
    assert_eq!(key.current().value.as_deref(), Some(&2));
    assert_eq!(*prefix.current().values["app/max"], 2);
    assert_eq!(entry.current().value.as_ref().unwrap()["Meta"]["v"], "2");
}

#[tokio::test(start_paused = true)]
async fn a_restart_during_an_outage_has_the_last_good_values() {
    for fault in [
        Fault::Close,
        Fault::Hang,
        Fault::Status(403, "ACL not found"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let registry = Registry::start();
        put(&registry, "app/max", "1");
        put(&registry, "app/MAX", "2");
        let entry = json!({"Kind": "service-defaults", "Name": "web"});
        assert!(registry.change(|state| state.put_config(entry)));
        let watch_all = |client: &Client| {
            (
                client.kv().watch::<u32>("app/max").unwrap(),
                client.kv().watch::<u32>("app/MAX").unwrap(),
                client.kv().watch_prefix::<u32>("app/").unwrap(),
                client
                    .config_entries()
                    .watch::<Value>("service-defaults", "web")
                    .unwrap(),
            )
        };

        let client = caching(&registry, directory.path());
        let _watches = watch_all(&client);
        sleep(LONG).await;
        put(&registry, "app/max", "bad");
        sleep(LONG).await;
        client.shutdown().await;

        registry.fault("", "/", fault);
        let client = caching(&registry, directory.path());
        let (mut lower, mut upper, mut prefix, mut entry) = watch_all(&client);
        assert_eq!(*lower.ready(SECOND).await.unwrap(), 1, "{fault:?}");
        assert_eq!(*upper.ready(SECOND).await.unwrap(), 2);
        assert_eq!(prefix.ready(SECOND).await.unwrap().values.len(), 2);
        assert_eq!(entry.ready(SECOND).await.unwrap()["Name"], "web");
        assert!(upper.current().error.is_some(), "it is not confirmed");

        registry.heal();
        sleep(LONG).await;
        assert!(upper.current().error.is_none());
        assert_eq!(lower.current().value.as_deref(), Some(&1));
        assert!(prefix.current().bad.contains_key("app/max"));
        client.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_chosen_keys_are_saved_and_their_files_are_private() {
    let directory = tempfile::tempdir().unwrap();
    let registry = Registry::start();
    put(&registry, "app/max", "1");
    put(&registry, "secret/pin", "1234");

    let by_default = registry
        .builder()
        .cache_dir(directory.path())
        .build()
        .unwrap();
    let client = caching(&registry, directory.path());
    let _not_saved = (
        by_default.kv().watch::<u32>("app/max").unwrap(),
        client.kv().watch::<u32>("secret/pin").unwrap(),
        client.kv().watch_prefix::<u32>("").unwrap(),
    );
    sleep(LONG).await;
    assert_eq!(files(directory.path()).len(), 0);

    let _saved = client.kv().watch::<u32>("app/max").unwrap();
    sleep(LONG).await;
    let [file] = &files(directory.path())[..] else {
        panic!("one file is expected");
    };
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test(start_paused = true)]
async fn the_cache_yields_to_the_registry() {
    let warnings = Warnings::record();
    let directory = tempfile::tempdir().unwrap();
    let registry = Registry::start();
    let first_value = async || {
        let client = caching(&registry, directory.path());
        let mut key = client.kv().watch::<u32>("app/max").unwrap();
        let state = key.wait_for(|state| state.is_known).await.unwrap();
        client.shutdown().await;
        state.value.as_deref().copied()
    };

    for value in [1, 2] {
        put(&registry, "app/max", &value.to_string());
        assert_eq!(first_value().await, Some(value));
    }

    std::fs::write(&files(directory.path())[0], "damaged").unwrap();
    assert_eq!(first_value().await, Some(2));
    assert!(warnings.take().await[0].contains("ignoring the cache file"));

    registry.change(|state| state.remove_key("app/max"));
    assert_eq!(first_value().await, None);
    registry.fault("", "/", Fault::Close);
    assert_eq!(first_value().await, None, "a deleted key does not return");
}
