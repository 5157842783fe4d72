//! The intentions that a new service needs for its upstreams.

use std::collections::BTreeSet;

use http::Method;
use serde_json::{Value, json};

use crate::client::{Api, Target};
use crate::error::Failure;
use crate::intention::{exact, line};
use crate::output::print_line;

/// With `allow`, creates the intentions from `source` to the `called` services. Otherwise prints
/// the commands that do.
pub(super) async fn allow_or_suggest(
    api: &Api,
    source: &str,
    called: BTreeSet<&str>,
    allow: bool,
) -> Result<(), Failure> {
    if !allow && !called.is_empty() {
        print_line("Allow its calls, unless intentions do already:")?;
    }
    for destination in called {
        print_line(if allow {
            create(api, source, destination).await?
        } else {
            format!("  callboard intention create -allow {source} {destination}")
        })?;
    }
    Ok(())
}

/// An existing intention stays, because it may deny the calls or some of them on purpose.
async fn create(api: &Api, source: &str, destination: &str) -> Result<String, Failure> {
    let doing = format!("allowing {source} to call {destination}");
    let existing: Option<Value> = api.json_if(&doing, exact(source, destination)).await?;
    if let Some(existing) = existing {
        return Ok(format!("Kept the intention {}", line(&existing)));
    }

    let intention = json!({
        "SourceName": source,
        "DestinationName": destination,
        "SourceType": "consul",
        "Action": "allow",
    });
    let written = api
        .put_json(&doing, exact(source, destination), &intention)
        .await;
    if written.is_err() && api.remote().forwards_to_consul().await? {
        // Consul before 1.9 has only this route.
        let target = Target::new("/v1/connect/intentions");
        api.send(&doing, Method::POST, target, intention.to_string())
            .await?;
    } else {
        written?;
    }
    Ok(format!("Created the intention {}", line(&intention)))
}
