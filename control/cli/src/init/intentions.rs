//! The intentions that a new service needs for its upstreams.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::client::Api;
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
    api.put_json(&doing, exact(source, destination), &intention)
        .await?;
    Ok(format!("Created the intention {}", line(&intention)))
}
