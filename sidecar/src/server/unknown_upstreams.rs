//! Names a misspelt upstream before a client program fails with an error of its own protocol.
//!
//! It is only a warning, because a script may wait for a service that is about to be registered.

use std::time::Duration;

use callboard::{Client, ClientBuilder};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::config_entry::{EntryKind, spill};
use callboard_proto::spelling;
use serde::de::IgnoredAny;

use crate::config::UpstreamConfig;

/// With a cache, calls work while the registry is away.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn warn(builder: &ClientBuilder, upstreams: &[UpstreamConfig]) {
    // The start reports settings that cannot be used, and a registry that is away.
    let Ok(client) = builder.clone().report_traffic(false).build() else {
        return;
    };
    let looking = async {
        if let Err(error) = look_for(&client, upstreams).await {
            tracing::debug!(%error, "could not look for the upstreams");
        }
        client.shutdown().await;
    };
    if tokio::time::timeout(TIMEOUT, looking).await.is_err() {
        tracing::debug!("the registry has not listed its services in time");
    }
}

async fn look_for(client: &Client, upstreams: &[UpstreamConfig]) -> Result<(), callboard::Error> {
    let listed = client.catalog().services(&ReadOptions::default()).await?;

    for upstream in upstreams.iter().filter(|it| is_in_this_catalog(it)) {
        let service = upstream.service.as_str();
        let names = listed.value.keys().map(String::as_str);
        let is_listed = names.clone().any(|it| it.eq_ignore_ascii_case(service));
        if is_listed || has_rules(client, service).await? {
            continue;
        }

        let hint = match spelling::nearest(names, service) {
            Some(near) => format!("did you mean {near}?"),
            None => "`callboard services list` has all that the token may read".to_owned(),
        };
        tracing::warn!(service, hint, "there is no such service; calls to it fail");
    }
    Ok(())
}

fn is_in_this_catalog(upstream: &UpstreamConfig) -> bool {
    upstream.selection.query.is_none() && spill::split(&upstream.service).1.is_none()
}

/// Rules can lead the calls of a name without instances to other services.
async fn has_rules(client: &Client, service: &str) -> Result<bool, callboard::Error> {
    for kind in [
        EntryKind::ServiceResolver,
        EntryKind::ServiceSplitter,
        EntryKind::ServiceRouter,
    ] {
        let entry = client
            .config_entries()
            .get::<IgnoredAny>(kind.as_str(), service);
        match entry.await {
            Ok(Some(_)) => return Ok(true),
            Ok(None) => {}
            // Calls cannot follow rules that their token may not read.
            Err(error) if error.status() == Some(http::StatusCode::FORBIDDEN) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}
