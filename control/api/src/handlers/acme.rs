//! `/v1/acme…`: the account, the certificates and the orders that the edges of one name share.
//!
//! The state has private keys, so reading and replacing it need the right to be that edge:
//! `service:write` by its own name. A rule for a prefix, as deployment tools have, is not enough.

use callboard_cluster::acl::Access;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::acme::{AcmeState, StoredAcme};
use callboard_proto::api::query::{Consistency, ReadOptions};
use callboard_proto::text::Text;
use callboard_proto::{Index, ServiceName};
use callboard_registry::{AcmeCommand, AcmeRow, Command, Hidden, Outcome, Registry, Topic};
use http::StatusCode;

use crate::query::{Answer, Query};
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, encode, json};
use crate::route::schema::*;
use crate::route::{Mark, Right, Route, delete, put, query};

const OF_EDGES: Body = Body::Free("only edges use it");
const HOST: &[Parameter] = &[parameter("host", "The host name", Value::Text)];

pub(crate) const ROUTES: &[Route] = &[
    query(
        "/v1/acme/state/{name}",
        "Read the ACME account and the certificates of an edge, with their keys",
        read,
    )
    .with(&[READ])
    .returns(OF_EDGES)
    .marked(Mark::Extension)
    .marked(Mark::NoStream),
    put(
        "/v1/acme/state/{name}",
        "Replace the ACME account and the certificates of an edge",
        |call| Box::pin(replace(call)),
    )
    .with(&[CAS])
    .accepts(OF_EDGES)
    .returns(schema_of::<bool>())
    .marked(Mark::Extension)
    .needs(Right::Writing(&[Resource::Service])),
    delete(
        "/v1/acme/state/{name}",
        "Delete the ACME account and the certificates of an edge; false if it had none",
        |call| Box::pin(remove(call)),
    )
    .returns(schema_of::<bool>())
    .marked(Mark::Extension),
    put(
        "/v1/acme/renew/{name}",
        "Let an edge order the certificate of a host now; false if it knows no such host",
        |call| Box::pin(renew(call)),
    )
    .with(&[HOST])
    .returns(schema_of::<bool>())
    .marked(Mark::Extension),
];

fn read(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let edge = edge_name(call)?;
    let name = edge.clone();
    let topics = vec![Topic::Acme(edge.clone())];

    let query = Query::new(topics, move |registry, access, pretty| {
        if let Err(reason) = require_own_rule(access, &name) {
            return Answer::text(StatusCode::FORBIDDEN, reason);
        }
        match stored(registry, &name) {
            Ok(stored) => Answer::Json(encode(&stored, pretty)),
            Err(failure) => Answer::text(StatusCode::INTERNAL_SERVER_ERROR, failure.to_string()),
        }
    });
    Ok(query
        .without_stream()
        .needs(Resource::Service, edge, Level::Write))
}

async fn replace(call: &mut Call<'_>) -> Result<Response, Failure> {
    let edge = writable_edge(call)?;
    require_own_rule(&call.access()?, &edge).map_err(Failure::Forbidden)?;
    let cas = call.index_parameter("cas")?.unwrap_or(Index::ZERO);

    // The messages of serde quote the body, which has keys.
    let state = serde_json::from_slice(&call.body(BODY_MAX).await?).map_err(|error| {
        let column = error.column();
        Failure::BadRequest(format!("Request decode failed at column {column}"))
    })?;

    let is_written = write(call, edge, &state, cas).await?;
    Ok(json(&is_written, call.pretty()))
}

async fn remove(call: &Call<'_>) -> Result<Response, Failure> {
    let edge = writable_edge(call)?;
    let existed = propose(call, AcmeCommand::Delete { edge }).await?;
    Ok(json(&existed, call.pretty()))
}

async fn renew(call: &Call<'_>) -> Result<Response, Failure> {
    let edge = writable_edge(call)?;
    let host = call.params.filled("host").map(str::to_ascii_lowercase);
    let host = host.ok_or_else(|| Failure::BadRequest("Missing value for host".to_owned()))?;

    // Each round that fails has lost against the write of an edge, which makes few of them.
    loop {
        let view = call.api.cluster.query(Consistency::Leader).await?;
        let mut stored = stored(&view.registry, &edge)?;

        let mut is_known = false;
        for state in stored
            .state
            .values_mut()
            .filter_map(|ca| ca.hosts.get_mut(&host))
        {
            state.renew_now();
            is_known = true;
        }

        if !is_known || write(call, edge.clone(), &stored.state, stored.modify_index).await? {
            return Ok(json(&is_known, call.pretty()));
        }
    }
}

fn stored(registry: &Registry, edge: &str) -> Result<StoredAcme, Failure> {
    let stored = registry.acme(edge).map(AcmeRow::read).transpose();
    stored.map(Option::unwrap_or_default).map_err(|_has_keys| {
        Failure::Refused("a later release has stored this state; upgrade this node".to_owned())
    })
}

async fn write(
    call: &Call<'_>,
    edge: Text,
    state: &AcmeState,
    cas: Index,
) -> Result<bool, Failure> {
    let body = Hidden::new(&serde_json::json!(state).to_string());
    propose(call, AcmeCommand::Set { edge, body, cas }).await
}

async fn propose(call: &Call<'_>, command: AcmeCommand) -> Result<bool, Failure> {
    let outcome = call.propose(Command::Acme(command)).await?;
    Ok(outcome == Outcome::ConditionMet(true))
}

fn edge_name(call: &Call<'_>) -> Result<Text, Failure> {
    let name = call.argument("Missing name of the edge")?;
    ServiceName::parse(name)
        .map_err(|error| Failure::BadRequest(format!("Invalid name of the edge: {error}")))?;
    Ok(name.into())
}

fn writable_edge(call: &Call<'_>) -> Result<Text, Failure> {
    let edge = edge_name(call)?;
    call.permit(Resource::Service, &edge, Level::Write)?;
    Ok(edge)
}

/// A token that manages access control could give itself that rule.
fn require_own_rule(access: &Access, edge: &str) -> Result<(), String> {
    if access.is_by_prefix(Resource::Service, edge) && !access.may(Resource::Acl, "", Level::Write)
    {
        return Err(format!(
            "Permission denied: the keys of an edge need a rule for its own name, such as the \
             service identity {edge:?}; service_prefix is not enough"
        ));
    }
    Ok(())
}
