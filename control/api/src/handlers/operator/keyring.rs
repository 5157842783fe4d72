//! `/v1/operator/keyring`: the gossip encryption keys.

use std::collections::BTreeMap;

use callboard_cluster::{KeyOperation, KeyReport};
use callboard_proto::acl::{Level, Resource};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{self, Failure, Response};
use crate::route::schema::*;
use crate::route::{Right, Route, delete, get, post, put};

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/operator/keyring",
        "List the gossip keys and how many members have each",
        |call| Box::pin(list_keys(call)),
    )
    .with(&[KEYRING])
    .local()
    .returns(schema_of::<Vec<BTreeMap<String, Value>>>())
    .needs(Right::Global(Resource::Keyring, Level::Read)),
    post("/v1/operator/keyring", "Install a key", |call| {
        Box::pin(change_key(call, KeyOperation::Install))
    })
    .with(&[KEYRING])
    .accepts(Body::Object(KEY))
    .local()
    .needs(Right::Global(Resource::Keyring, Level::Write)),
    put(
        "/v1/operator/keyring",
        "Use an installed key for encryption",
        |call| Box::pin(change_key(call, KeyOperation::Use)),
    )
    .with(&[KEYRING])
    .accepts(Body::Object(KEY))
    .local()
    .needs(Right::Global(Resource::Keyring, Level::Write)),
    delete("/v1/operator/keyring", "Remove a key", |call| {
        Box::pin(change_key(call, KeyOperation::Remove))
    })
    .with(&[KEYRING])
    .accepts(Body::Object(KEY))
    .local()
    .needs(Right::Global(Resource::Keyring, Level::Write)),
];

const KEY: &[Member] = &[("Key", Kind::Text)];

/// The body of a request that changes keys.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KeyBody {
    #[serde(default)]
    key: String,
}

/// Rejects an invalid relay factor. Valid values have no effect, because responses are never
/// relayed.
fn check_relay(call: &Call<'_>) -> Result<(), Failure> {
    let Some(text) = call.params.filled("relay-factor") else {
        return Ok(());
    };
    match text.parse::<u8>() {
        Ok(0..=5) => Ok(()),
        Ok(_) => Err(Failure::BadRequest(
            "Relay factor must be in range [0, 5]".to_owned(),
        )),
        Err(_) => Err(Failure::BadRequest(format!(
            "Error parsing relay factor: {text:?} is not a number"
        ))),
    }
}

/// Asks the members which gossip keys they have, or with `?local-only` only this node.
async fn list_keys(call: &Call<'_>) -> Result<Response, Failure> {
    check_relay(call)?;
    let only_here = call
        .params
        .get("local-only")
        .is_some_and(|value| value.is_empty() || value == "true");

    let report = call
        .api
        .cluster
        .gossip()
        .keys(KeyOperation::List, "", only_here)
        .await;
    if report.keys.is_empty() {
        let reason = report.failures.into_values().next().unwrap_or_default();
        return Err(Failure::Refused(format!(
            "1/1 nodes reported failure: {reason}"
        )));
    }

    // Consul lists the keys of each gossip pool: that of the servers (WAN), then that of all
    // members.
    let pool = |report: &KeyReport, wan: bool| {
        json!({
            "WAN": wan,
            "Datacenter": call.api.datacenter(),
            "Segment": "",
            "Messages": report.failures,
            "Keys": report.keys,
            "PrimaryKeys": report.primary,
            "NumNodes": report.members,
        })
    };
    let servers = report.servers.as_deref().map(|servers| pool(servers, true));
    let pools: Vec<Value> = servers.into_iter().chain([pool(&report, false)]).collect();
    Ok(reply::json(&pools, call.pretty()))
}

async fn change_key(call: &mut Call<'_>, operation: KeyOperation) -> Result<Response, Failure> {
    check_relay(call)?;
    let body = call.body(BODY_MAX).await?;
    let request: KeyBody = call.decode(&body)?;
    let report = call
        .api
        .cluster
        .gossip()
        .keys(operation, &request.key, false)
        .await;
    if let Some((member, reason)) = report.failures.iter().next() {
        let failed = report.failures.len();
        let members = report.members;
        return Err(Failure::Refused(format!(
            "{failed}/{members} nodes reported failure: {member}: {reason}"
        )));
    }
    Ok(reply::empty())
}
