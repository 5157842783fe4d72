//! Looks up the client's own datacenter, if the settings do not name it and a rule or the name of a
//! called service has a datacenter.
//!
//! While it is unknown, every such datacenter is read as a remote one. Calls reach the own
//! datacenter that way too.

use std::time::Duration;

use callboard_proto::Index;
use tracing::{debug, warn};

use crate::error::chain;
use crate::registry::RegistryHandle;
use crate::watch::last_good_file::{LastGood, Store};

/// The pause after a failed lookup.
const PAUSE: Duration = Duration::from_secs(2);

/// Reports the name in the cache file, if there is one, and then the registry's. Runs until it is
/// dropped.
pub(super) async fn find(registry: &RegistryHandle, store: Option<Store>, found: impl Fn(String)) {
    if let Some(store) = &store
        && let Some(name) = load(store.clone()).await
    {
        found(name);
    }

    let name = look_up(registry).await;
    let writer = store.map(|store| store.start(registry.tasks()));
    if let Some(writer) = &writer {
        writer.write(LastGood::now(Index(0), name.clone().into()));
    }
    found(name);

    // The writer works in the background for as long as its handle lives.
    std::future::pending::<()>().await;
}

async fn load(store: Store) -> Option<String> {
    // The task fails only if it panics, which is reported, or if the runtime shuts down.
    let loaded = tokio::task::spawn_blocking(move || store.load());
    match loaded.await.ok()? {
        Ok(file) => Some(String::from_utf8_lossy(&file?.body).into_owned()),
        Err(error) => {
            warn!(%error, "ignoring the cache file of the datacenter");
            None
        }
    }
}

/// Asks the registry until it responds.
async fn look_up(registry: &RegistryHandle) -> String {
    loop {
        // This list needs no permission, and begins with the own datacenter.
        match registry
            .api()
            .get::<Vec<String>>("/v1/catalog/datacenters")
            .await
        {
            Ok(names) => return names.into_iter().next().unwrap_or_default(),
            Err(error) => debug!(
                error = chain(&error),
                "could not look up the own datacenter"
            ),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
