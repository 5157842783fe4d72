//! Compares what two clusters decide when no rule or intention matches, and which datacenters they
//! reach.

use serde_json::Value;

use callboard_common::target::Target;

use crate::error::Error;
use crate::remote::Remote;

/// Whether requests, and calls in the mesh, are denied by default.
async fn denies(remote: &Remote) -> Result<[bool; 2], Error> {
    let own: Value = remote
        .json("reading the default policy", Target::new("/v1/agent/self"))
        .await?;
    let settings = &own["DebugConfig"];
    let places = [settings, &settings["ACLResolverSettings"]];
    let requests = settings["ACLsEnabled"] == true
        && places
            .iter()
            .any(|place| place["ACLDefaultPolicy"] == "deny");
    let calls = settings["DefaultIntentionPolicy"]
        .as_str()
        .filter(|policy| !policy.is_empty());
    Ok([requests, calls.map_or(requests, |policy| policy == "deny")])
}

/// The setting by which the target allows what the source denies.
pub(crate) async fn widening(
    source: &Remote,
    target: &Remote,
) -> Result<Option<&'static str>, Error> {
    Ok(match tokio::try_join!(denies(source), denies(target))? {
        ([true, _], [false, _]) => Some("acl.default_policy"),
        ([_, true], [_, false]) => Some("default_intention_policy"),
        _ => None,
    })
}

/// A warning if the source reaches other datacenters, and the target does not.
pub(crate) async fn unlinked_datacenters(
    source: &Remote,
    target: &Remote,
) -> Result<Option<String>, Error> {
    let doing = "listing the datacenters";
    let path = "/v1/catalog/datacenters";
    let mut others: Vec<String> = source.json(doing, Target::new(path)).await?;
    if others.len() < 2 {
        return Ok(None);
    }

    // The nearest one is the source's own.
    others.remove(0);
    let reached: Vec<String> = target.json(doing, Target::new(path)).await?;
    others.retain(|name| !reached.contains(name));
    Ok((!others.is_empty()).then(|| {
        format!(
            "the federation with {}: moved hosts cannot reach these datacenters by ?dc=, DNS or \
             failover",
            others.join(", ")
        )
    }))
}
