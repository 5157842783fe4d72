//! The datacenter of a client that was not told it. It is looked up only if a rule depends on it.
//!
//! While it is unknown, every datacenter that a rule names is read as a remote one, which also
//! works for the own.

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
    if let Some(store) = store.clone() {
        match tokio::task::spawn_blocking(move || store.load()).await {
            Ok(Ok(Some(file))) => found(String::from_utf8_lossy(&file.body).into_owned()),
            Ok(Err(error)) => warn!(%error, "ignoring the cache file of the datacenter"),
            Ok(Ok(None)) | Err(_) => {}
        }
    }
    let name = loop {
        // This list needs no permission, and begins with the own datacenter.
        match registry
            .api()
            .get::<Vec<String>>("/v1/catalog/datacenters")
            .await
        {
            Ok(names) => break names.into_iter().next().unwrap_or_default(),
            Err(error) => debug!(
                error = chain(&error),
                "could not look up the own datacenter"
            ),
        }
        tokio::time::sleep(PAUSE).await;
    };
    let writer = store.map(|store| store.start(registry.tasks()));
    if let Some(writer) = &writer {
        writer.write(LastGood::now(Index(0), name.clone().into()));
    }
    found(name);
    // The writer works in the background.
    std::future::pending::<()>().await;
}
