//! `/v1/connect/intentions…`: reads of intentions, which decide which services may call each other.
//!
//! Each source of a `service-intentions` entry is one intention. `callboard_proto::intention` decides which one
//! applies.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_cluster::acl::Access;
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::intention::{IntentionBody, IntentionCheck, IntentionId, IntentionShown};
use callboard_proto::api::meta::DEFAULT_INTENTION_POLICY;
use callboard_proto::api::query::ReadOptions;
use callboard_proto::config_entry::EntryKind;
use callboard_proto::filter::Filter;
use callboard_proto::intention::{End, Intention, sorted};
use callboard_registry::{Registry, Topic};
use http::{HeaderValue, StatusCode};

use super::intention_input::{ends, rows, service_in};
use super::intention_write::{create, delete_by_id, delete_exact, put_by_id, put_exact};
use crate::blocking_query::read;
use crate::question::{Answer, BlockingQuery, StreamedQuery};
use crate::reply::{self, Failure, Response, encode, json};
use crate::request::Call;
use crate::route::{Route, delete, get, post, put};
use crate::route_schema::*;
use crate::row_filter::filter;

pub(crate) const ROUTES: &[Route] = &[
    Route {
        path: "/v1/connect/intentions",
        operations: &[
            get("List intentions by precedence", |call| Box::pin(list(call)))
                .with(&[READ, FILTER])
                .returns(schema_of::<Vec<IntentionShown>>()),
            post("Create an intention with an id", |call| Box::pin(create(call)))
                .at_primary()
                .accepts(schema_of::<IntentionBody>())
                .returns(schema_of::<IntentionId>()),
        ],
    },
    Route {
        path: "/v1/connect/intentions/match",
        operations: &[get("List the intentions that can apply to calls from or to services", |call| {
            Box::pin(matching(call))
        })
        .with(&[READ, ONE_END])
        .returns(schema_of::<BTreeMap<String, Vec<IntentionShown>>>())],
    },
    Route {
        path: "/v1/connect/intentions/check",
        operations: &[get("Check whether a service may call another", |call| Box::pin(check(call)))
            .with(&[BOTH_ENDS])
            .returns(schema_of::<IntentionCheck>())],
    },
    Route {
        path: "/v1/connect/intentions/exact",
        operations: &[
            get("Read the intention for a source and a destination", |call| Box::pin(exact(call)))
                .with(&[READ, BOTH_ENDS])
                .returns(schema_of::<IntentionShown>()),
            put("Create or update the intention for a source and a destination", |call| Box::pin(put_exact(call)))
                .at_primary()
                .with(&[BOTH_ENDS])
                .accepts(schema_of::<IntentionBody>())
                .returns(schema_of::<bool>()),
            delete("Delete the intention for a source and a destination", |call| Box::pin(delete_exact(call)))
                .at_primary()
                .with(&[BOTH_ENDS])
                .returns(schema_of::<bool>()),
        ],
    },
    Route {
        path: "/v1/connect/intentions/",
        operations: &[
            get("Read an intention by id", |call| Box::pin(by_id(call)))
                .of("id")
                .with(&[READ])
                .returns(schema_of::<IntentionShown>()),
            put("Update an intention by id", |call| Box::pin(put_by_id(call)))
                .at_primary()
                .of("id")
                .accepts(schema_of::<IntentionBody>())
                .returns(schema_of::<IntentionId>()),
            delete("Delete an intention by id", |call| Box::pin(delete_by_id(call)))
                .at_primary()
                .of("id")
                .returns(schema_of::<bool>()),
        ],
    },
];

const ONE_END: &[Parameter] = &[
    parameter("by", "Whether name is a source or a destination", Value::Text),
    parameter("name", "The name of a service; may be repeated", Value::Texts),
];

const BOTH_ENDS: &[Parameter] = &[
    parameter("source", "The name of the calling service, or *", Value::Text),
    parameter("destination", "The name of the called service, or *", Value::Text),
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
    let (created, modified) = row.map(|row| (row.created, row.modified)).unwrap_or_default();
    IntentionShown::new(intention, created, modified)
}

async fn list(call: &mut Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let filter = filter::<IntentionShown>(&options)?;
    read(call, &options, &All { filter, pretty: call.pretty() }).await
}

async fn matching(call: &mut Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let end = match call.params.get("by").unwrap_or("") {
        "" => return Err(Failure::BadRequest("required query parameter 'by' not set".to_owned())),
        "source" => End::Source,
        "destination" => End::Destination,
        _ => {
            let text = "'by' parameter must be one of 'source' or 'destination'";
            return Err(Failure::BadRequest(text.to_owned()));
        }
    };
    let names: Vec<String> = call.params.all("name").map(|name| service_in("name", name)).collect::<Result<_, _>>()?;
    if names.is_empty() {
        return Err(Failure::BadRequest("required query parameter 'name' not set".to_owned()));
    }
    let query = Matching { end, names, pretty: call.pretty() };
    let permit =
        |call: &Call<'_>| query.names.iter().try_for_each(|name| call.permit(Resource::Intention, name, Level::Read));
    permit(call)?;
    let mut response = read(call, &options, &query).await?;
    // The permission may have been removed during the wait. An empty list would lift the denials of a proxy.
    permit(call)?;
    let default = HeaderValue::from_static(call.api.authority.default_action().as_str());
    response.headers_mut().insert(DEFAULT_INTENTION_POLICY, default);
    Ok(response)
}

async fn check(call: &mut Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let (source, destination) = ends(call)?;
    // The response contains only the decision, not the intention.
    call.permit(Resource::Service, &destination, Level::Read)?;
    let view = call.api.cluster.query_within(options.consistency, options.max_stale).await?;
    let default = call.api.authority.default_action();
    let (allowed, _) = view.registry.authorize(&source, &destination, default);
    Ok(json(&IntentionCheck { allowed }, call.pretty()))
}

async fn exact(call: &mut Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let (source, destination) = ends(call)?;
    call.permit(Resource::Intention, &destination, Level::Read)?;
    let missing = format!("Intention not found: default/{source} => default/{destination}");
    one(call, &options, Which::Ends(source, destination), missing).await
}

async fn by_id(call: &mut Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let id = call.argument("Missing intention ID")?.to_owned();
    if uuid::Uuid::try_parse(&id).is_err() {
        let id: String = id.chars().take(64).collect();
        return Err(Failure::BadRequest(format!("Invalid intention ID: {id:?} is not a UUID")));
    }
    let missing = format!("Intention not found: {id}");
    one(call, &options, Which::Id(id), missing).await
}

async fn one(call: &Call<'_>, options: &ReadOptions, which: Which, missing: String) -> Result<Response, Failure> {
    read(call, options, &One { which, missing, pretty: call.pretty() }).await
}

fn topics() -> Vec<Topic> {
    vec![Topic::Config(EntryKind::ServiceIntentions)]
}

fn index(registry: &Registry) -> Index {
    registry.config_index(EntryKind::ServiceIntentions)
}

/// All intentions.
#[derive(Clone)]
struct All {
    filter: Arc<Filter<IntentionShown>>,
    pretty: bool,
}

impl BlockingQuery for All {
    fn topics(&self) -> Vec<Topic> {
        topics()
    }

    fn index(&self, registry: &Registry) -> Index {
        index(registry)
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let seen = sorted(all(registry)).into_iter().filter(|intention| visible(access, intention));
        let shown: Vec<IntentionShown> =
            seen.map(|intention| show(registry, &intention)).filter(|row| self.filter.matches(row)).collect();
        Answer::Json(encode(&shown, self.pretty))
    }
}

/// The intentions that can apply to calls of some services.
#[derive(Clone)]
struct Matching {
    end: End,
    names: Vec<String>,
    pretty: bool,
}

/// An intention with what its entry requires of all callers.
#[derive(serde::Serialize)]
struct Matched<'a> {
    #[serde(flatten)]
    shown: IntentionShown,
    #[serde(rename = "JWT", skip_serializing_if = "Option::is_none")]
    jwt: Option<&'a serde_json::Value>,
}

impl BlockingQuery for Matching {
    fn topics(&self) -> Vec<Topic> {
        topics()
    }

    fn index(&self, registry: &Registry) -> Index {
        index(registry)
    }

    fn is_cacheable(&self) -> bool {
        true
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let of = |name: &String| {
            let seen = access.allows(Resource::Intention, name, Level::Read);
            let found = match self.end {
                End::Destination => sorted(registry.intentions_to(name)),
                End::Source => sorted(all(registry).filter(|intention| intention.concerns(End::Source, name))),
            };
            let some = found.iter().filter(|_| seen);
            let row = |intention| Matched { shown: show(registry, intention), jwt: registry.required_jwt(intention) };
            (name.clone(), some.map(row).collect::<Vec<_>>())
        };
        let shown: BTreeMap<String, Vec<Matched<'_>>> = self.names.iter().map(of).collect();
        Answer::Json(encode(&shown, self.pretty))
    }
}

/// Selects one intention.
#[derive(Clone)]
enum Which {
    /// By source and destination.
    Ends(String, String),
    /// By id.
    Id(String),
}

/// One intention.
#[derive(Clone)]
struct One {
    which: Which,
    missing: String,
    pretty: bool,
}

impl One {
    fn find<'a>(&self, registry: &'a Registry) -> Option<Intention<'a>> {
        match &self.which {
            Which::Ends(source, destination) => registry.intentions_to(destination).find(|intention| {
                intention.source.name.eq_ignore_ascii_case(source)
                    && intention.destination.eq_ignore_ascii_case(destination)
            }),
            Which::Id(id) => all(registry).find(|intention| intention.source.legacy_id == *id),
        }
    }
}

impl BlockingQuery for One {
    fn topics(&self) -> Vec<Topic> {
        topics()
    }

    fn index(&self, registry: &Registry) -> Index {
        let found = self.find(registry);
        let row = found.and_then(|found| registry.config(EntryKind::ServiceIntentions, found.destination));
        row.map_or_else(|| index(registry), |row| row.modified)
    }

    fn is_absent(&self, registry: &Registry) -> bool {
        self.find(registry).is_none()
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        match self.find(registry).filter(|found| visible(access, found)) {
            Some(found) => Answer::Json(encode(&show(registry, &found), self.pretty)),
            None => Answer::Ready(Box::new(reply::text(StatusCode::NOT_FOUND, self.missing.clone()))),
        }
    }
}
