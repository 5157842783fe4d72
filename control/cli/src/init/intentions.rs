//! The intentions that a new service needs for its upstreams.

use std::collections::BTreeSet;

use http::{Method, StatusCode};
use serde_json::json;

use crate::client::{Api, TIMEOUT, Target, success};
use crate::error::Failure;
use crate::intention::{IntentionRow, exact};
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

/// Names the intention for calls that `source` no longer makes. It stays, because the running
/// instances still make them.
pub(super) async fn name_unused(api: &Api, source: &str, destination: &str) -> Result<(), Failure> {
    let target = exact(source, destination);
    let existing: Option<IntentionRow> = api.json_if("reading an intention", target).await?;
    let Some(existing) = existing else {
        return Ok(());
    };
    print_line(format!(
        "No unit needs the intention {} any more. When the hosts have the change:\n  callboard \
         intention delete {source} {destination}",
        existing.line()
    ))
}

/// An existing intention stays, because it may deny the calls or some of them on purpose.
async fn create(api: &Api, source: &str, destination: &str) -> Result<String, Failure> {
    let doing = format!("allowing {source} to call {destination}");
    let existing: Option<IntentionRow> = api.json_if(&doing, exact(source, destination)).await?;
    if let Some(existing) = existing {
        return Ok(format!("Kept the intention {}", existing.line()));
    }

    let intention = json!({
        "SourceName": source,
        "DestinationName": destination,
        "SourceType": "consul",
        "Action": "allow",
    });
    let body = intention.to_string();
    let target = exact(source, destination);
    let response = api.ask(Method::PUT, target, body.clone(), TIMEOUT).await?;
    if lacks_route(response.status, &response.body) {
        let target = Target::new("/v1/connect/intentions");
        api.send(&doing, Method::POST, target, body).await?;
    } else {
        success(&doing, response)?;
    }
    let line = IntentionRow::of_request(&intention).line();
    Ok(format!(
        "Created the intention {line}\n  in the config entry service-intentions/{destination}; if \
         `config apply` writes that, add it to the file too"
    ))
}

/// Whether the write of an intention by its names went, during a move, to a Consul before 1.9. That
/// takes the end of the path for an id, or allows only reads there.
fn lacks_route(status: StatusCode, body: &[u8]) -> bool {
    status == StatusCode::METHOD_NOT_ALLOWED
        || (!status.is_success()
            && String::from_utf8_lossy(body).contains("UUID must be 36 characters"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_route_calls_for_the_older_one() {
        for (status, body, is_missing) in [
            (500, "index error: UUID must be 36 characters", true),
            (405, "method PUT not allowed", true),
            (403, "Permission denied", false),
            (500, "the write may or may not have taken effect", false),
            (200, "true", false),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(lacks_route(status, body.as_bytes()), is_missing, "{body}");
        }
    }
}
