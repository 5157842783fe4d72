//! `/v1/operator/raft/…`: the servers of the Raft cluster, and leadership.

use std::collections::BTreeMap;
use std::time::Duration;

use callboard_cluster::Error;
use callboard_proto::acl::{Level, Resource};
use serde_json::{Value, json};

use crate::request::call::Call;
use crate::response::reply::{self, Failure, Response};
use crate::route::schema::*;
use crate::route::{Mark, Right, Route, delete, get, post};

/// How long the leader may take; without its response, this node shows what it knows.
const LEADER_RESPONSE_MAX: Duration = Duration::from_secs(1);

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/operator/raft/configuration",
        "List the servers of the Raft cluster",
        |call| Box::pin(configuration(call)),
    )
    .returns(schema_of::<BTreeMap<String, Value>>())
    .marked(Mark::Leaderless)
    .needs(Right::Global(Resource::Operator, Level::Read)),
    delete(
        "/v1/operator/raft/peer",
        "Remove a server from the Raft cluster",
        |call| Box::pin(remove_peer(call)),
    )
    .with(&[PEER])
    .marked(Mark::Leaderless)
    .needs(Right::Global(Resource::Operator, Level::Write)),
    post(
        "/v1/operator/raft/transfer-leader",
        "Transfer leadership to another server",
        |call| Box::pin(transfer(call)),
    )
    .with(&[SUCCESSOR])
    .returns(schema_of::<BTreeMap<String, Value>>())
    .marked(Mark::Leaderless)
    .needs(Right::Global(Resource::Operator, Level::Write)),
];

/// Finds a server by id or address.
fn server(call: &Call<'_>, what: &str, fits: impl Fn(&str, &str) -> bool) -> Result<u64, Failure> {
    let servers = call.api.cluster.servers();
    let found = servers
        .iter()
        .find(|server| fits(&server.id, &server.address));
    let unknown = || Failure::Refused(format!("{what} was not found in the Raft configuration"));
    found.map(|server| server.raft_id).ok_or_else(unknown)
}

async fn configuration(call: &Call<'_>) -> Result<Response, Failure> {
    // Only the leader knows how much of the log each server has.
    let cluster = &call.api.cluster;
    let servers = match tokio::time::timeout(LEADER_RESPONSE_MAX, cluster.health()).await {
        Ok(Ok(health)) => health.servers.into_iter().map(|row| row.server).collect(),
        Ok(Err(_)) | Err(_) => cluster.servers(),
    };

    let servers: Vec<Value> = servers
        .into_iter()
        .map(|server| {
            json!({
                "ID": server.id,
                "Node": server.name,
                "Address": server.address,
                "Leader": server.leader,
                "ProtocolVersion": "3",
                "Voter": server.voter,
                "LastIndex": server.last_index,
            })
        })
        .collect();
    Ok(reply::json(
        &json!({"Servers": servers, "Index": 0}),
        call.pretty(),
    ))
}

async fn remove_peer(call: &Call<'_>) -> Result<Response, Failure> {
    let id = match (call.params.filled("id"), call.params.filled("address")) {
        (None, None) => {
            return Err(Failure::BadRequest(
                "Must specify either ?id with the server's ID or ?address with IP:port of peer to \
                 remove"
                    .to_owned(),
            ));
        }
        (Some(_), Some(_)) => {
            return Err(Failure::BadRequest(
                "Must specify only one of ?id or ?address".to_owned(),
            ));
        }
        (Some(id), None) => server(call, &format!("id {id:?}"), |known, _| {
            known.eq_ignore_ascii_case(id)
        })?,
        (None, Some(address)) => server(call, &format!("address {address:?}"), |_, known| {
            known == address
        })?,
    };

    match call.api.cluster.remove_server(id).await {
        Ok(()) => Ok(reply::empty()),
        // The leader says why the server stays.
        Err(Error::Forwarded(reason)) => Err(Failure::Refused(reason.to_string())),
        Err(error) => Err(error.into()),
    }
}

async fn transfer(call: &Call<'_>) -> Result<Response, Failure> {
    let successor = match call.params.filled("id") {
        None => None,
        Some(id) => Some(server(call, &format!("id {id:?}"), |known, _| {
            known.eq_ignore_ascii_case(id)
        })?),
    };
    if call.api.cluster.transfer_leader(successor).await? {
        return Ok(reply::json(&json!({"Success": true}), call.pretty()));
    }

    // Both begin with Consul's words.
    let reason = if call.api.cluster.status().voters.len() > 1 {
        "cannot find peer that takes over: it must be another voter, and respond in time"
    } else {
        "cannot find peer"
    };
    Err(Failure::Refused(reason.to_owned()))
}
