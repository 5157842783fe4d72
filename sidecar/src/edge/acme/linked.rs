//! Follows the challenges that the edges of the same name expect in linked datacenters.
//!
//! Each datacenter has its own account and certificates, and no key leaves it. But a name that leads
//! to several datacenters brings the CA to any of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use callboard::Client;
use callboard::internal::{AcmeExt as _, chain};
use callboard_proto::api::query::{Consistency, ReadOptions};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::served::Served;

/// The time between two looks at the list of datacenters.
const LIST_EVERY: Duration = Duration::from_secs(10);
/// The pauses after a response, and after a failure.
const PAUSE: Duration = Duration::from_millis(200);
const FAILURE_PAUSE: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub(super) async fn follow_all(client: Client, edge: String, served: Arc<Served>) {
    let mut followed = BTreeMap::new();
    loop {
        match client.catalog().datacenters().await {
            Ok(mut datacenters) => {
                // The list does not say which is the own. Following that too is harmless.
                if datacenters.len() == 1 {
                    datacenters.clear();
                }
                followed.retain(|name, _| datacenters.contains(name));
                served
                    .linked
                    .write()
                    .retain(|name, _| datacenters.contains(name));
                for name in datacenters {
                    followed.entry(name.clone()).or_insert_with(|| {
                        let following =
                            follow(client.clone(), edge.clone(), name, Arc::clone(&served));
                        AbortOnDropHandle::new(tokio::spawn(following))
                    });
                }
            }
            // The watch of the certificates warns of a registry that is away.
            Err(error) => tracing::debug!(
                error = chain(&error),
                "could not list the datacenters; retrying"
            ),
        }
        sleep(LIST_EVERY).await;
    }
}

async fn follow(client: Client, edge: String, datacenter: String, served: Arc<Served>) {
    let mut options = ReadOptions {
        datacenter: Some(datacenter.clone()),
        consistency: Consistency::Stale,
        ..ReadOptions::default()
    };
    let mut has_failed = false;
    loop {
        let read = client.acme_challenges(&edge, &options).await;
        options.index = read.as_ref().ok().map(|(_, index)| *index);
        match read {
            Ok((responses, _)) => {
                has_failed = false;
                served.linked.write().insert(datacenter.clone(), responses);
                sleep(PAUSE).await;
            }
            Err(error) => {
                if !std::mem::replace(&mut has_failed, true) {
                    let error = chain(&error);
                    tracing::warn!(
                        datacenter,
                        error,
                        "could not read the challenges of a datacenter; retrying"
                    );
                }
                sleep(FAILURE_PAUSE).await;
            }
        }
    }
}
