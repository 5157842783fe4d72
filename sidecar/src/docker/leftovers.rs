//! Removes the rows of containers that ended while this process or the registry was away.

use std::convert::Infallible;
use std::time::Duration;

use callboard_proto::api::agent::AgentService;
use tokio::sync::watch;
use tracing::{info, warn};

use super::instance::Wanted;
use super::registration::{Registrar, SOURCE_META};

const LOOK_EVERY: Duration = Duration::from_secs(10);

pub(super) async fn keep_removing(
    registrar: &Registrar,
    mut wanted: watch::Receiver<Wanted>,
) -> Infallible {
    // Before that, the row of a running container would look like a leftover.
    if wanted.wait_for(|wanted| wanted.is_complete).await.is_err() {
        match std::future::pending::<Infallible>().await {}
    }

    let mut has_failed = false;
    loop {
        let result = remove(registrar, &wanted).await;
        if let Err(error) = &result
            && !has_failed
        {
            warn!(
                error = error as &dyn std::error::Error,
                "could not look for the rows of ended containers; retrying"
            );
        }
        has_failed = result.is_err();
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn remove(
    registrar: &Registrar,
    wanted: &watch::Receiver<Wanted>,
) -> Result<(), callboard::Error> {
    let agent = registrar.client.agent();
    for (id, row) in agent.services().await? {
        let is_own = row
            .meta
            .get(SOURCE_META)
            .is_some_and(|source| **source == *registrar.source);
        if !is_own || has_container(&row, &wanted.borrow()) {
            continue;
        }

        match agent.deregister_service(&id).await {
            Ok(()) => info!(id, "removed the instance of an ended container"),
            // Its registration has just ended.
            Err(error) if error.status() == Some(http::StatusCode::NOT_FOUND) => {}
            Err(error) => {
                warn!(id, %error, "could not remove the instance of an ended container; retrying");
            }
        }
    }
    Ok(())
}

fn has_container(row: &AgentService, wanted: &Wanted) -> bool {
    let id = row.id.as_str();

    // The SDK extends an ID that another host uses at the same node.
    wanted.instances.contains_key(id)
        || wanted.instances.values().any(|(instance, _)| {
            let address = &instance.address;
            id.starts_with(&instance.id)
                && *row.address == *address.host
                && row.port == address.port
        })
}
