//! `/v1/config…`: config entries, which control routing, defaults and the mesh.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_cluster::acl::{Access, Denial};
use callboard_node::catalog::chain_change::ChainChange;
use callboard_node::catalog::client_rules::check_entry;
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::config::ConfigShown;
use callboard_proto::api::query::ReadOptions;
use callboard_proto::config_entry::{ConfigEntry, EntryError, EntryKind, InvalidEntry, chain};
use callboard_proto::filter::shapes::ConfigEntries;
use callboard_proto::filter::{Document, Filter};
use callboard_proto::text::Text;
use callboard_registry::{Command, ConfigRow, Outcome, Registry, Topic};
use http::StatusCode;

use crate::blocking_query::{common_key, read};
use crate::input::index;
use crate::question::{Answer, BlockingQuery, StreamedQuery};
use crate::reply::{Failure, Response, encode, json};
use crate::request::{BODY_MAX, Call};
use crate::route::Route;
use crate::route_schema::*;
use crate::row_filter::filter;
use crate::{reply, route};

pub(crate) const ROUTES: &[Route] = &[
    Route {
        path: "/v1/config",
        operations: &[route::put("Create or update a config entry", |call| Box::pin(put(call)))
            .at_primary()
            .with(&[CAS])
            .accepts(schema_of::<ConfigEntry>())
            .returns(schema_of::<bool>())],
    },
    Route {
        path: "/v1/config/",
        operations: &[
            route::get("List the config entries of a kind, or read one", |call| Box::pin(get(call)))
                .of("kind")
                .with(&[READ, FILTER])
                .returns(one_of::<Vec<ConfigShown>, ConfigShown>()),
            route::delete("Delete a config entry", |call| Box::pin(delete(call)))
                .at_primary()
                .of("kind")
                .with(&[CAS])
                .returns(one_of::<BTreeMap<String, bool>, bool>()),
        ],
    },
];

async fn put(call: &mut Call<'_>) -> Result<Response, Failure> {
    let cas = call.params.get("cas").map(|text| index("cas", text)).transpose()?;
    let body = call.body(BODY_MAX).await?;
    Ok(json(&write(call, &body, cas).await?, call.pretty()))
}

/// Checks and writes an entry. Returns whether the condition was met.
pub(super) async fn write(call: &Call<'_>, body: &[u8], cas: Option<Index>) -> Result<bool, Failure> {
    let entry = ConfigEntry::parse(body).map_err(|error| match error {
        EntryError::Decode(_) => Failure::BadRequest(error.to_string()),
        EntryError::Invalid(_) => Failure::Refused(error.to_string()),
    })?;
    let (resource, guard) = guard(entry.kind(), entry.name());
    let access = call.access()?;
    access.permit(resource, guard, Level::Write)?;
    // Callers of the service are sent there, with their own permissions.
    for service in entry.destinations() {
        access.permit(Resource::Service, service, Level::Read)?;
    }
    callboard_node::connect::envoy::MeshTls::validate(&entry).map_err(Failure::Refused)?;
    check_entry(&entry).map_err(Failure::Refused)?;
    callboard::rate_limit::validate(&entry).map_err(Failure::Refused)?;
    check_external(&call.api.cluster.registry(), &entry).map_err(|error| Failure::Refused(error.to_string()))?;
    check_chains(call, entry.kind(), entry.name(), Some(&entry))?;
    let body = String::from_utf8_lossy(&encode(&entry, false)).as_ref().into();
    let outcome = call.propose_recorded(Command::ConfigSet { body, cas }).await?;
    Ok(outcome == Outcome::ConditionMet(true))
}

/// Deletes an entry that the caller may write. Returns whether the condition was met.
pub(super) async fn remove(call: &Call<'_>, kind: EntryKind, name: &str, cas: Option<Index>) -> Result<bool, Failure> {
    check_chains(call, kind, name, None)?;
    Ok(call.propose_recorded(Command::ConfigDelete { kind, name: name.into(), cas }).await?
        == Outcome::ConditionMet(true))
}

fn check_chains(call: &Call<'_>, kind: EntryKind, name: &str, entry: Option<&ConfigEntry>) -> Result<(), Failure> {
    let registry = &call.api.cluster.registry();
    ChainChange { registry, kind, name, entry }.check(&call.api.identity.datacenter).map_err(Failure::Refused)
}

/// Checks an entry with its counterpart: the defaults and the resolver of an external service.
fn check_external(registry: &Registry, entry: &ConfigEntry) -> Result<(), InvalidEntry> {
    let stored = |kind| registry.config(kind, entry.name()).map(|row| &*row.entry);
    let (defaults, resolver) = match entry.kind() {
        EntryKind::ServiceDefaults => (Some(entry), stored(EntryKind::ServiceResolver)),
        EntryKind::ServiceResolver => (stored(EntryKind::ServiceDefaults), Some(entry)),
        _ => return Ok(()),
    };
    match (defaults, resolver) {
        (Some(ConfigEntry::Defaults(defaults)), Some(ConfigEntry::Resolver(resolver))) => {
            chain::check_external(defaults, resolver)
        }
        _ => Ok(()),
    }
}

/// Splits the path into kind and name.
pub(super) fn kind_and_name<'a>(call: &Call<'a>) -> (&'a str, &'a str) {
    call.rest.split_once('/').unwrap_or((call.rest, ""))
}

async fn get(call: &Call<'_>) -> Result<Response, Failure> {
    let (kind, name) = kind_and_name(call);
    let options = call.read_options()?;
    if kind.is_empty() {
        return Err(Failure::NotFound("Must provide either a kind or both kind and name".to_owned()));
    }
    let kind = parse(kind)?;
    let pretty = call.pretty();
    if name.is_empty() {
        let key = common_key("config", kind.as_str(), &options, pretty);
        read(call, &options, &Entries { kind, filter: filter(&options)?, pretty, key }).await
    } else {
        one(call, &options, kind, name).await
    }
}

fn parse(kind: &str) -> Result<EntryKind, Failure> {
    kind.parse().map_err(|error: callboard_proto::config_entry::UnknownKind| Failure::Refused(error.to_string()))
}

async fn one(call: &Call<'_>, options: &ReadOptions, kind: EntryKind, name: &str) -> Result<Response, Failure> {
    read(call, options, &Entry { kind, name: name.into(), pretty: call.pretty() }).await
}

async fn delete(call: &Call<'_>) -> Result<Response, Failure> {
    let (kind, name) = kind_and_name(call);
    if kind.is_empty() || name.is_empty() {
        return Err(Failure::NotFound("Must provide both a kind and name to delete".to_owned()));
    }
    let kind = parse(kind)?;
    let (resource, guard) = guard(kind, name);
    call.permit(resource, guard, Level::Write)?;
    let cas = call.params.get("cas").map(|text| index("cas", text)).transpose()?;
    let is_met = remove(call, kind, name, cas).await?;
    Ok(match cas {
        None => json(&serde_json::Map::new(), call.pretty()),
        Some(_) => json(&is_met, call.pretty()),
    })
}

/// The resource that needs write permission for an entry.
pub(super) fn guard(kind: EntryKind, name: &str) -> (Resource, &str) {
    match kind {
        EntryKind::ServiceDefaults
        | EntryKind::ServiceResolver
        | EntryKind::ServiceSplitter
        | EntryKind::ServiceRouter => (Resource::Service, name),
        EntryKind::ServiceIntentions => (Resource::Intention, name),
        EntryKind::ProxyDefaults
        | EntryKind::IngressGateway
        | EntryKind::TerminatingGateway
        | EntryKind::Mesh
        | EntryKind::ExportedServices
        | EntryKind::ApiGateway
        | EntryKind::BoundApiGateway
        | EntryKind::HttpRoute
        | EntryKind::TcpRoute
        | EntryKind::InlineCertificate
        | EntryKind::FileSystemCertificate
        | EntryKind::JwtProvider => (Resource::Mesh, ""),
        EntryKind::ControlPlaneRequestLimit => (Resource::Operator, ""),
    }
}

/// The resource that needs read permission for an entry; `None` for entries that every proxy needs.
pub(super) fn reading(kind: EntryKind, name: &str) -> Option<(Resource, &str)> {
    match kind {
        EntryKind::ProxyDefaults | EntryKind::Mesh => None,
        EntryKind::IngressGateway | EntryKind::TerminatingGateway => Some((Resource::Service, name)),
        kind => Some(guard(kind, name)),
    }
}

fn show(row: &ConfigRow) -> ConfigShown {
    ConfigShown { entry: (*row.entry).clone(), create_index: row.created, modify_index: row.modified }
}

/// All entries of a kind.
#[derive(Clone)]
struct Entries {
    kind: EntryKind,
    filter: Arc<Filter<Document<ConfigEntries>>>,
    pretty: bool,
    key: String,
}

impl BlockingQuery for Entries {
    fn topics(&self) -> Vec<Topic> {
        vec![Topic::Config(self.kind)]
    }

    fn index(&self, registry: &Registry) -> Index {
        registry.config_index(self.kind)
    }

    fn key(&self) -> Option<String> {
        Some(self.key.clone())
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let shown = |row: &&ConfigRow| {
            reading(self.kind, row.entry.name())
                .is_none_or(|(resource, name)| access.allows(resource, name, Level::Read))
        };
        let rows = registry.configs(self.kind).filter(shown).map(show);
        Answer::Json(encode(
            &rows.filter(|row| self.filter.matches(&Document::of(row))).collect::<Vec<_>>(),
            self.pretty,
        ))
    }
}

/// One entry.
#[derive(Clone)]
struct Entry {
    kind: EntryKind,
    name: Text,
    pretty: bool,
}

impl BlockingQuery for Entry {
    fn topics(&self) -> Vec<Topic> {
        vec![Topic::Config(self.kind)]
    }

    fn index(&self, registry: &Registry) -> Index {
        registry.config(self.kind, &self.name).map_or_else(|| registry.config_index(self.kind), |row| row.modified)
    }

    fn is_absent(&self, registry: &Registry) -> bool {
        registry.config(self.kind, &self.name).is_none()
    }

    fn permit(&self, access: &Access) -> Result<(), Denial> {
        match reading(self.kind, &self.name) {
            Some((resource, name)) => access.permit(resource, name, Level::Read),
            None => Ok(()),
        }
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, _access: &Access) -> Answer {
        match registry.config(self.kind, &self.name) {
            Some(row) => Answer::Json(encode(&show(row), self.pretty)),
            None => {
                let text = format!("Config entry not found for \"{}\" / {:?}", self.kind, self.name);
                Answer::Ready(Box::new(reply::text(StatusCode::NOT_FOUND, text)))
            }
        }
    }
}
