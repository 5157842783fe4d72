//! Compares what two clusters decide when no rule or intention matches.

use callboard_node::api_target::Target;
use serde_json::Value;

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
