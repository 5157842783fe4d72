//! `/v1/operator/bridge…`: the move from Consul, for operators and for the bridge itself.
//!
//! No response contains the token or the private key for Consul. What a command needs them for, a
//! server does in its place.

use std::sync::Arc;

use callboard_common::responses::bridge::BridgeReport;
use callboard_migrate::bridge::{Errand, run_errand};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::{Consistency, ReadOptions};
use callboard_proto::bridge::ACTIVE;
use callboard_registry::{BridgeRow, Command, Outcome, Registry, Topic};
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;

use crate::query::Query;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Host, Mark, Right, Route, get, put, query};

const OF_BRIDGE: Body = Body::Free("only the bridge and its commands use it");

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/operator/bridge",
        "Show the state of a move from Consul",
        |call| Box::pin(report(call)),
    )
    .with(&[MODES])
    .returns(schema_of::<BridgeReport>())
    .marked(Mark::Extension)
    .needs(Right::Global(Resource::Operator, Level::Read)),
    query(
        "/v1/operator/bridge/row/{part}",
        "Read the board, the claims or the ledger of the bridge",
        read,
    )
    .with(&[READ])
    .returns(OF_BRIDGE)
    .marked(Mark::Extension)
    .marked(Mark::NoStream)
    .needs(Right::Global(Resource::Acl, Level::Write)),
    put(
        "/v1/operator/bridge/change",
        "Change the state of a move from Consul",
        |call| Box::pin(change(call)),
    )
    .accepts(OF_BRIDGE)
    .returns(schema_of::<bool>())
    .on(Host::Server)
    .marked(Mark::Extension)
    .needs(Right::Global(Resource::Acl, Level::Write)),
    put(
        "/v1/operator/bridge/errand",
        "Take a step in Consul that ends a move, in place of a bridge",
        |call| Box::pin(errand(call)),
    )
    .accepts(OF_BRIDGE)
    .returns(OF_BRIDGE)
    .on(Host::Server)
    .marked(Mark::Extension)
    .needs(Right::Global(Resource::Acl, Level::Write)),
];

async fn report(call: &Call<'_>) -> Result<Response, Failure> {
    let view = call.view(&call.read_options()?).await?;
    Ok(json(&report_of(&view.registry), call.pretty()))
}

fn read(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let query = match call.rest {
        "board" => Query::json(board_topics(), |registry, _| {
            registry.bridge_board().without_secrets()
        })
        .indexed(|registry| Some(registry.index_of(&Topic::Bridge))),
        "claims" => part_of_row(|row| row.claims.clone()),
        "ledger" => part_of_row(|row| row.ledger.clone()).large_if(|_| true),
        other => {
            return Err(Failure::BadRequest(format!(
                "the row has no part {other:?}; expected board, claims or ledger"
            )));
        }
    };
    // The ledger is too large to be encoded for a comparison, and a bridge goes by the index.
    Ok(query.signal().needs(Resource::Acl, "", Level::Write))
}

/// In a move that is still stored in keys, the lock of its last bridge may end.
fn board_topics() -> Vec<Topic> {
    vec![Topic::Bridge, Topic::Key(ACTIVE.into())]
}

fn part_of_row<T: Default + serde::Serialize + 'static>(part: fn(&BridgeRow) -> Arc<T>) -> Query {
    Query::json(vec![Topic::Bridge], move |registry, _| {
        registry.bridge().map(part).unwrap_or_default()
    })
    .indexed(|registry: &Registry| Some(registry.index()))
}

/// Only Callboard writes these bodies, so they need none of the leniency for Consul's clients.
async fn strict_body<T: DeserializeOwned>(call: &mut Call<'_>) -> Result<T, Failure> {
    serde_json::from_slice(&call.body(BODY_MAX).await?)
        .map_err(|error| Failure::BadRequest(format!("Request decode failed: {error}")))
}

async fn change(call: &mut Call<'_>) -> Result<Response, Failure> {
    let command = Command::Bridge(strict_body(call).await?);
    let outcome = call.api.cluster.propose(command).await?;
    let is_done = outcome == Outcome::ConditionMet(true);
    Ok(json(&is_done, call.pretty()))
}

async fn errand(call: &mut Call<'_>) -> Result<Response, Failure> {
    let errand: Errand = strict_body(call).await?;
    let view = call.api.cluster.query(Consistency::Leader).await?;
    let state = view.registry.own_move().ok_or_else(|| {
        Failure::Conflict("this cluster has no move from Consul of its own".to_owned())
    })?;

    // The thread outlives a cancelled request, so a slow clean-up still comes to its end.
    let done =
        tokio::task::spawn_blocking(move || Handle::current().block_on(run_errand(&state, errand)))
            .await
            .map_err(|error| Failure::Refused(format!("the step was interrupted: {error}")))?;
    Ok(json(&done, call.pretty()))
}

/// Describes the move of a registry.
fn report_of(registry: &callboard_registry::Registry) -> BridgeReport {
    let board = registry.bridge_board();
    // Imported keys are the user's data.
    if board.is_in_keys && registry.own_move_index().is_none() {
        return BridgeReport::default();
    }

    let leader = board.state.as_ref().and_then(|state| state.phase.leader());
    BridgeReport {
        moving: board.is_connected(),
        leader: leader.map(|side| side.to_string()).unwrap_or_default(),
        active: board.active.is_some(),
        restored: board.is_restored,
        in_keys: board.is_in_keys,
    }
}
