//! `/v1/acme…`: the account, the certificates and the orders that the edges of one name share.
//!
//! The state has private keys, so reading and replacing it need the right to be that edge:
//! `service:write` by its own name. A rule for a prefix, as deployment tools have, is not enough.

mod request;
mod stored;

use std::sync::Arc;

use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::acme::{Row, RowWrite, RowWritten};
use callboard_proto::api::query::{Consistency, ReadOptions};
use callboard_proto::text::Text;
use callboard_registry::{AcmeCommand, AcmeRows, Registry, Topic};
use http::StatusCode;

use crate::query::{Answer, Query};
use crate::request::call::Call;
use crate::response::reply::{Failure, Response, encode, json};
use crate::route::schema::*;
use crate::route::{Mark, Right, Route, delete, put, query};
use request::{body_with_keys, edge_name, propose, require_own_rule, writable_edge};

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
        |call| Box::pin(stored::replace(call)),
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
        "/v1/acme/row/{name}",
        "Change the ACME account of an edge, or the state of one of its hosts",
        |call| Box::pin(write_row(call)),
    )
    .accepts(OF_EDGES)
    .returns(OF_EDGES)
    .marked(Mark::Extension)
    .needs(Right::Writing(&[Resource::Service])),
    query(
        "/v1/acme/challenges/{name}",
        "List the responses to the challenges that an edge expects from its CA",
        challenges,
    )
    .with(&[READ])
    .returns(schema_of::<Vec<String>>())
    .marked(Mark::Extension)
    .marked(Mark::NoStream),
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
        Answer::Json(encode(&rows(registry, &name).for_edges(), pretty))
    });
    // An edge needs the present index for a conditional write.
    Ok(query
        .signal()
        .without_stream()
        .needs(Resource::Service, edge, Level::Write))
}

/// The CA may ask an edge in any datacenter that has the host. The responses are no secret.
fn challenges(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let edge = edge_name(call)?;
    let name = edge.clone();

    let query = Query::new(
        vec![Topic::Acme(edge.clone())],
        move |registry, _, pretty| {
            let state = rows(registry, &name).state;
            let responses = state.values().flat_map(|of_ca| of_ca.key_authorizations());
            Answer::Json(encode(&Vec::from_iter(responses), pretty))
        },
    );
    Ok(query
        .without_stream()
        .needs(Resource::Service, edge, Level::Read))
}

async fn write_row(call: &mut Call<'_>) -> Result<Response, Failure> {
    let edge = writable_edge(call)?;
    require_own_rule(&call.access()?, &edge).map_err(Failure::Forbidden)?;
    let write: RowWrite = body_with_keys(call).await?;

    let is_written = put_row(call, &edge, write.clone()).await?;
    let view = call.api.cluster.query(Consistency::Leader).await?;
    let row = rows(&view.registry, &edge).present(&write);
    Ok(json(&RowWritten { is_written, row }, call.pretty()))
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

    let view = call.api.cluster.query(Consistency::Leader).await?;
    let state = rows(&view.registry, &edge).state;
    let mut is_known = false;
    for directory in state.keys() {
        is_known |= renew_at_ca(call, &edge, directory, &host).await?;
    }
    Ok(json(&is_known, call.pretty()))
}

/// Ends the waits of a host at one CA, and returns whether it has a row there.
async fn renew_at_ca(
    call: &Call<'_>,
    edge: &Text,
    directory: &str,
    host: &str,
) -> Result<bool, Failure> {
    // Each round that fails has lost against the write of an edge, which makes few of them.
    loop {
        let view = call.api.cluster.query(Consistency::Leader).await?;
        let state = rows(&view.registry, edge).state;
        let Some(mut row) = state
            .get(directory)
            .and_then(|it| it.hosts.get(host))
            .cloned()
        else {
            return Ok(false);
        };

        Arc::make_mut(&mut row).renew_now();
        let write = RowWrite {
            directory: directory.to_owned(),
            row: Row::Host(host.to_owned(), row),
        };
        if put_row(call, edge, write).await? {
            return Ok(true);
        }
    }
}

fn rows(registry: &Registry, edge: &str) -> AcmeRows {
    registry.acme(edge).cloned().unwrap_or_default()
}

async fn put_row(call: &Call<'_>, edge: &Text, write: RowWrite) -> Result<bool, Failure> {
    let command = AcmeCommand::Put {
        edge: edge.clone(),
        write: Box::new(write),
    };
    propose(call, command).await
}
