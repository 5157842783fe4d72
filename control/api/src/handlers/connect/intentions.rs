//! `/v1/connect/intentions…`: reads of intentions, which decide which services may call each other.
//!
//! Each source of a `service-intentions` entry is one intention. `callboard_proto::intention`
//! decides which one applies.

use std::collections::BTreeMap;

use callboard_cluster::acl::Access;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::intention::{IntentionBody, IntentionCheck, IntentionId, IntentionShown};
use callboard_proto::api::meta::DEFAULT_INTENTION_POLICY;
use callboard_proto::api::query::ReadOptions;
use callboard_proto::config_entry::EntryKind;
use callboard_proto::intention::{End, Intention, sorted};
use callboard_proto::text::clip;
use callboard_registry::{Registry, Topic};
use http::{HeaderValue, StatusCode};

use super::intention_input::{ends, rows, service_in};
use super::intention_write::{create, delete_by_id, delete_exact, put_by_id, put_exact};
use crate::query::{Answer, Query};
use crate::read::blocking::read;
use crate::read::row_filter::filter;
use crate::request::call::Call;
use crate::response::reply::{Failure, Response, encode, json};
use crate::route::schema::*;
use crate::route::{Bridged, Host, Mark, Right, Route, delete, get, post, put, query};

pub(crate) const ROUTES: &[Route] = &[
    query(
        "/v1/connect/intentions",
        "List intentions by precedence",
        list,
    )
    .bridged(Bridged::Forwarded)
    .with(&[READ, FILTER])
    .returns(schema_of::<Vec<IntentionShown>>()),
    post(
        "/v1/connect/intentions",
        "Create an intention with an id",
        |call| Box::pin(create(call)),
    )
    .bridged(Bridged::Copied)
    .at_primary()
    .accepts(schema_of::<IntentionBody>())
    .returns(schema_of::<IntentionId>())
    .marked(Mark::Referring)
    .needs(Right::Writing(&[Resource::Intention])),
    get(
        "/v1/connect/intentions/match",
        "List the intentions that can apply to calls from or to services",
        |call| Box::pin(matching(call)),
    )
    .with(&[READ, ONE_END])
    .returns(schema_of::<BTreeMap<String, Vec<IntentionShown>>>())
    .marked(Mark::FollowsPolicy),
    get(
        "/v1/connect/intentions/check",
        "Check whether a service may call another",
        |call| Box::pin(check(call)),
    )
    .with(&[BOTH_ENDS])
    .returns(schema_of::<IntentionCheck>())
    .on(Host::Writer)
    .marked(Mark::FollowsPolicy),
    query(
        "/v1/connect/intentions/exact",
        "Read the intention for a source and a destination",
        exact,
    )
    .with(&[READ, BOTH_ENDS])
    .returns(schema_of::<IntentionShown>()),
    put(
        "/v1/connect/intentions/exact",
        "Create or update the intention for a source and a destination",
        |call| Box::pin(put_exact(call)),
    )
    .bridged(Bridged::Copied)
    .at_primary()
    .with(&[BOTH_ENDS, ROW_CAS])
    .accepts(schema_of::<IntentionBody>())
    .returns(schema_of::<bool>())
    .marked(Mark::Referring),
    delete(
        "/v1/connect/intentions/exact",
        "Delete the intention for a source and a destination",
        |call| Box::pin(delete_exact(call)),
    )
    .bridged(Bridged::Copied)
    .at_primary()
    .with(&[BOTH_ENDS, ROW_CAS])
    .returns(schema_of::<bool>())
    .marked(Mark::Referring),
    query(
        "/v1/connect/intentions/{id}",
        "Read an intention by id",
        by_id,
    )
    .bridged(Bridged::Forwarded)
    .with(&[READ])
    .returns(schema_of::<IntentionShown>()),
    put(
        "/v1/connect/intentions/{id}",
        "Update an intention by id",
        |call| Box::pin(put_by_id(call)),
    )
    .with(&[ROW_CAS])
    .bridged(Bridged::Copied)
    .at_primary()
    .accepts(schema_of::<IntentionBody>())
    .returns(schema_of::<IntentionId>())
    .marked(Mark::Referring)
    .needs(Right::Writing(&[Resource::Intention])),
    delete(
        "/v1/connect/intentions/{id}",
        "Delete an intention by id",
        |call| Box::pin(delete_by_id(call)),
    )
    .with(&[ROW_CAS])
    .bridged(Bridged::Copied)
    .at_primary()
    .returns(schema_of::<bool>())
    .marked(Mark::Referring),
];

const ONE_END: &[Parameter] = &[
    parameter(
        "by",
        "Whether name is a source or a destination",
        Value::Text,
    ),
    parameter(
        "name",
        "The name of a service; may be repeated",
        Value::Texts,
    ),
];

const BOTH_ENDS: &[Parameter] = &[
    parameter(
        "source",
        "The name of the calling service, or *",
        Value::Text,
    ),
    parameter(
        "destination",
        "The name of the called service, or *",
        Value::Text,
    ),
    parameter("source-type", "Always consul", Value::Text),
];

fn all(registry: &Registry) -> impl Iterator<Item = Intention<'_>> {
    Intention::all(rows(registry).map(|(_, entry)| entry))
}

/// Whether the caller may see an intention, which needs permission for either of its services.
fn visible(access: &Access, intention: &Intention<'_>) -> bool {
    access.allows(Resource::Intention, intention.destination, Level::Read)
        || access.allows(Resource::Intention, &intention.source.name, Level::Read)
}

fn show(registry: &Registry, intention: &Intention<'_>) -> IntentionShown {
    let row = registry.config(EntryKind::ServiceIntentions, intention.destination);
    let (created, modified) = row
        .map(|row| (row.created, row.modified))
        .unwrap_or_default();
    IntentionShown::new(intention, created, modified)
}

fn list(_: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    let filter = filter::<IntentionShown>(&options)?;
    Ok(Query::json(topics(), move |registry, access| {
        let seen = sorted(all(registry))
            .into_iter()
            .filter(|intention| visible(access, intention));
        seen.map(|intention| show(registry, &intention))
            .filter(|row| filter.matches(row))
            .collect::<Vec<_>>()
    }))
}

/// Lists the intentions that can apply to calls from or to some services, and names the default.
async fn matching(call: &mut Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let end = match call.params.get("by").unwrap_or("") {
        "" => {
            return Err(Failure::BadRequest(
                "required query parameter 'by' not set".to_owned(),
            ));
        }
        "source" => End::Source,
        "destination" => End::Destination,
        _ => {
            let text = "'by' parameter must be one of 'source' or 'destination'";
            return Err(Failure::BadRequest(text.to_owned()));
        }
    };
    let names: Vec<String> = call
        .params
        .all("name")
        .map(|name| service_in("name", name))
        .collect::<Result<_, _>>()?;
    if names.is_empty() {
        return Err(Failure::BadRequest(
            "required query parameter 'name' not set".to_owned(),
        ));
    }

    // A token that may not read the intentions of every name is refused. If it got an empty list
    // instead, a proxy would take that for the absence of denials.
    let require_read =
        |query: Query, name: &String| query.needs(Resource::Intention, name.as_str(), Level::Read);
    let mut response = read(
        call,
        &options,
        names.iter().fold(matched(end, names.clone()), require_read),
    )
    .await?;

    let default = HeaderValue::from_static(call.api.authority.default_action().as_str());
    response
        .headers_mut()
        .insert(DEFAULT_INTENTION_POLICY, default);
    Ok(response)
}

async fn check(call: &mut Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let (source, destination) = ends(call)?;
    // The response contains only the decision, not the intention.
    call.permit(Resource::Service, &destination, Level::Read)?;
    let view = call.view(&options).await?;
    let default = call.api.authority.default_action();
    let (allowed, _) = view.registry.authorize(&source, &destination, default);
    Ok(json(&IntentionCheck { allowed }, call.pretty()))
}

fn exact(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let (source, destination) = ends(call)?;
    call.permit(Resource::Intention, &destination, Level::Read)?;
    let missing = format!("Intention not found: default/{source} => default/{destination}");
    Ok(one(Which::Ends(source, destination), missing))
}

fn by_id(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let id = call.argument("Missing intention ID")?.to_owned();
    if uuid::Uuid::try_parse(&id).is_err() {
        let id = clip(&id);
        return Err(Failure::BadRequest(format!(
            "Invalid intention ID: {id:?} is not a UUID"
        )));
    }
    let missing = format!("Intention not found: {id}");
    Ok(one(Which::Id(id), missing))
}

fn one(which: Which, missing: String) -> Query {
    let indexed = which.clone();
    let find = move |registry: &Registry, access: &Access| {
        which
            .find(registry)
            .filter(|found| visible(access, found))
            .map(|found| show(registry, &found))
    };
    Query::one(topics(), find, move || {
        Answer::text(StatusCode::NOT_FOUND, missing.clone())
    })
    .indexed(move |registry| {
        Some(
            registry
                .config(
                    EntryKind::ServiceIntentions,
                    indexed.find(registry)?.destination,
                )?
                .modified,
        )
    })
}

fn topics() -> Vec<Topic> {
    vec![Topic::Config(EntryKind::ServiceIntentions)]
}

/// An intention with what its entry requires of all callers.
#[derive(serde::Serialize)]
struct Matched<'a> {
    #[serde(flatten)]
    shown: IntentionShown,
    #[serde(rename = "JWT", skip_serializing_if = "Option::is_none")]
    jwt: Option<&'a serde_json::Value>,
}

/// The intentions that can apply to calls of some services.
fn matched(end: End, names: Vec<String>) -> Query {
    let query = Query::new(topics(), move |registry, _, pretty| {
        let by_name: BTreeMap<_, _> = names
            .iter()
            .map(|name| (name, matches_of(registry, end, name)))
            .collect();
        Answer::Json(encode(&by_name, pretty))
    });
    query.cacheable()
}

/// The intentions that can apply to calls with the service `name` at this end, by precedence.
fn matches_of<'a>(registry: &'a Registry, end: End, name: &str) -> Vec<Matched<'a>> {
    let found = match end {
        End::Destination => sorted(registry.intentions_to(name)),
        End::Source => {
            sorted(all(registry).filter(|intention| intention.concerns(End::Source, name)))
        }
    };

    found
        .iter()
        .map(|intention| Matched {
            shown: show(registry, intention),
            jwt: registry.required_jwt(intention),
        })
        .collect()
}

/// Selects one intention.
#[derive(Clone)]
enum Which {
    /// By source and destination.
    Ends(String, String),
    /// By id.
    Id(String),
}

impl Which {
    fn find<'a>(&self, registry: &'a Registry) -> Option<Intention<'a>> {
        match self {
            Which::Ends(source, destination) => {
                registry.intentions_to(destination).find(|intention| {
                    intention.source.name.eq_ignore_ascii_case(source)
                        && intention.destination.eq_ignore_ascii_case(destination)
                })
            }
            Which::Id(id) => all(registry).find(|intention| intention.source.legacy_id == *id),
        }
    }
}
