//! `/v1/session/…`: sessions, which hold locks.

use std::net::IpAddr;
use std::sync::Arc;

use callboard_cluster::SessionHolder;
use callboard_proto::NodeName;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::api::session::{Session, SessionCreated, SessionRequest};
use callboard_proto::session::SessionRow;
use callboard_proto::text::Text;
use callboard_registry::{Command, ConditionalWrite, Premise, Topic};
use schemars::JsonSchema;
use serde::Serialize;

use crate::handlers::agent::presence;
use crate::query::Query;
use crate::read::row_filter::node_name;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Bridged, Mark, Right, Route, put, query};

pub(crate) const ROUTES: &[Route] = &[
    put("/v1/session/create", "Create a session", |call| {
        Box::pin(create(call))
    })
    .bridged(Bridged::NewSession)
    .with(&[GIVEN_ID])
    .accepts(maybe::<SessionRequest>())
    .marked(Mark::Registers)
    .returns(schema_of::<SessionCreated>())
    .needs(Right::Writing(&[Resource::Session])),
    put(
        "/v1/session/destroy/{session}",
        "Delete a session",
        |call| Box::pin(destroy(call)),
    )
    .with(&[IF_UNCHANGED])
    .bridged(Bridged::Forwarded)
    .returns(schema_of::<bool>()),
    put("/v1/session/renew/{session}", "Renew a session", |call| {
        Box::pin(renew(call))
    })
    .bridged(Bridged::Forwarded)
    .with(&[HOLDER])
    .returns(schema_of::<Vec<Session>>())
    .marked(Mark::Routine),
    query("/v1/session/info/{session}", "Read a session", info)
        .bridged(Bridged::Forwarded)
        .with(&[READ, LOCKS])
        .returns(schema_of::<Vec<SessionShown>>()),
    query(
        "/v1/session/node/{node}",
        "List the sessions of a node",
        node,
    )
    .bridged(Bridged::Forwarded)
    .with(&[READ, LOCKS])
    .returns(schema_of::<Vec<SessionShown>>()),
    query("/v1/session/list", "List sessions", |call, _| {
        Ok(sessions(call, Which::All))
    })
    .bridged(Bridged::Forwarded)
    .with(&[READ, LOCKS])
    .returns(schema_of::<Vec<SessionShown>>()),
];

const GIVEN_ID: &[Parameter] = &[parameter(
    "import",
    "Callboard: the id that the session has in another cluster; needs acl:write",
    Value::Text,
)];
const HOLDER: &[Parameter] = &[
    parameter(
        "presence",
        "Callboard: the ID from /v1/agent/presence; the session ends with that request",
        Value::Text,
    ),
    parameter(
        "address",
        "Callboard: the IP address of the process with that presence",
        Value::Text,
    ),
];
const LOCKS: &[Parameter] = &[parameter(
    "locks",
    "Callboard: include the keys that each session has locked",
    Value::Flag,
)];

/// A session, with the keys that it has locked if the request asks for them.
#[derive(Serialize, JsonSchema)]
struct SessionShown {
    #[serde(flatten)]
    session: Session,
    /// The locked keys that the caller may read.
    #[serde(rename = "LockedKeys", skip_serializing_if = "Option::is_none")]
    locked_keys: Option<Vec<Text>>,
}

async fn create(call: &mut Call<'_>) -> Result<Response, Failure> {
    let body = call.body(BODY_MAX).await?;
    let request: SessionRequest = call.decode_or_default(&body)?;
    call.stay_in(&request.datacenter)?;

    // An imported session keeps its id, and its TTL even if that is below the minimum here.
    let id = call.new_id(call.params.get("import").unwrap_or_default(), "")?;
    if call.api.cluster.registry().session(&id).is_some() {
        return Err(Failure::Conflict(format!("session {id} exists")));
    }
    let ttl_min = if call.imports() {
        std::time::Duration::ZERO
    } else {
        call.api.sessions.ttl_min()
    };
    let session = request.validate(&id, call.asked_node(), ttl_min);
    let session = session.map_err(|error| Failure::Refused(error.0))?;

    call.permit(Resource::Session, session.node.as_str(), Level::Write)?;
    call.api
        .cluster
        .propose(Command::SessionCreate(Box::new(session)))
        .await?;
    Ok(json(&SessionCreated { id }, call.pretty()))
}

async fn destroy(call: &Call<'_>) -> Result<Response, Failure> {
    let id = session_id(call)?;
    permit(call, &id)?;
    let premise = call.if_unchanged(|seen| Premise::Locks(id.clone(), seen))?;
    call.propose_if(premise, ConditionalWrite::SessionDestroy(id), None)
        .await?;
    Ok(json(&true, call.pretty()))
}

async fn renew(call: &Call<'_>) -> Result<Response, Failure> {
    let id = session_id(call)?;
    permit(call, &id)?;
    match call.api.sessions.renew_for(&id, holder(call)?).await? {
        Some(session) if session.ttl().is_none() && call.params.filled("presence").is_some() => {
            Err(Failure::BadRequest(
                "Invalid presence: only a session with a TTL can depend on one".to_owned(),
            ))
        }
        Some(session) => Ok(json(&[Session::of(&session)], call.pretty())),
        None => Err(Failure::NotFound(format!(
            "Session id '{}' not found",
            call.rest
        ))),
    }
}

/// The process that a renewal names by its presence. A local process has the address of the node
/// that it asks.
fn holder(call: &Call<'_>) -> Result<Option<SessionHolder>, Failure> {
    let Some(presence) = presence::named(call)? else {
        return Ok(None);
    };
    let given = call
        .params
        .filled("address")
        .map(str::parse::<IpAddr>)
        .transpose();
    let given = given.map_err(|error| Failure::BadRequest(format!("Invalid address: {error}")))?;
    let host = match given.or(call.from).filter(|address| !address.is_loopback()) {
        Some(address) => address.to_string().into(),
        None => call
            .api
            .cluster
            .registry()
            .node(call.asked_node())
            .map(|node| node.address.clone())
            .unwrap_or_default(),
    };
    Ok(Some(SessionHolder { presence, host }))
}

/// Checks the permission to change a session on its node. An unknown session passes.
fn permit(call: &Call<'_>, id: &str) -> Result<(), Failure> {
    if !call.api.acl.is_enabled() {
        return Ok(());
    }
    let registry = call.api.cluster.registry();
    let access = call.access_in(&registry)?;
    match registry.session(id) {
        Some(session) => {
            Ok(access.permit(Resource::Session, session.node.as_str(), Level::Write)?)
        }
        None => Ok(()),
    }
}

/// The id in the path, in lower case.
fn session_id(call: &Call<'_>) -> Result<Text, Failure> {
    Ok(call
        .argument("Missing session")?
        .to_ascii_lowercase()
        .into())
}

/// A selection of sessions.
enum Which {
    All,
    On(NodeName),
    One(Text),
}

fn sessions(call: &Call<'_>, which: Which) -> Query {
    let locks = call.params.has("locks");
    // With `?locks`, a change of any key can change the response.
    let keys = locks.then(|| Topic::KeyPrefix(Text::default()));
    let topics = [Topic::Sessions].into_iter().chain(keys.clone()).collect();
    let awaited = match &which {
        Which::One(id) => Topic::Session(id.clone()),
        Which::All | Which::On(_) => Topic::Sessions,
    };
    let wait_topics: Vec<Topic> = [awaited].into_iter().chain(keys).collect();

    Query::json(topics, move |registry, access| -> Vec<SessionShown> {
        let locked = |session: &SessionRow| {
            let keys = registry.locked_by(&session.id);
            keys.filter(|key| access.allows(Resource::Key, key, Level::Read))
                .cloned()
                .collect()
        };
        let show = |session: &Arc<SessionRow>| {
            access
                .allows(Resource::Session, session.node.as_str(), Level::Read)
                .then(|| SessionShown {
                    session: Session::of(session),
                    locked_keys: locks.then(|| locked(session)),
                })
        };
        match &which {
            Which::All => registry.sessions().filter_map(show).collect(),
            Which::On(node) => registry.sessions_on(node).filter_map(show).collect(),
            Which::One(id) => registry.session(id).and_then(show).into_iter().collect(),
        }
    })
    .woken_by(move |_| wait_topics.clone())
}

fn node(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    Ok(sessions(
        call,
        Which::On(node_name(call.argument("Missing node name")?)?),
    ))
}

fn info(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    Ok(sessions(call, Which::One(session_id(call)?)).large_if(|_| false))
}
