//! `/v1/config…`: config entries, which control routing, defaults and the mesh.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_cluster::acl::{Access, Denial};
use callboard_node::catalog::chain_change::ChainChange;
use callboard_node::catalog::client_rules::check_entry;
use callboard_node::catalog::declared_protocol::implied_defaults;
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::config::ConfigShown;
use callboard_proto::api::query::{RELEASES_PARAM, ReadOptions};
use callboard_proto::config_entry::{ConfigEntry, EntryError, EntryKind, InvalidEntry, chain};
use callboard_proto::filter::shapes::ConfigEntries;
use callboard_proto::filter::{Document, Filter};
use callboard_proto::json::check_stored;
use callboard_proto::text::Text;
use callboard_registry::{Command, ConfigRow, Outcome, Registry, Topic};
use http::StatusCode;
use twox_hash::XxHash3_64;

use crate::guard::pattern_budget;
use crate::query::{Answer, Query, SeeRow};
use crate::read::row_filter::filter;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, encode, json};
use crate::route;
use crate::route::schema::*;
use crate::route::{Bridged, Mark, Right, Route, query};

const WITH_RELEASES: &[Parameter] = &[parameter(
    RELEASES_PARAM,
    "List the entries as callers follow them, with the subsets and splits of releases",
    Value::Flag,
)];

pub(crate) const ROUTES: &[Route] = &[
    route::put("/v1/config", "Create or update a config entry", |call| {
        Box::pin(put(call))
    })
    .bridged(Bridged::Copied)
    .at_primary()
    .with(&[CAS])
    .accepts(schema_of::<ConfigEntry>())
    .returns(schema_of::<bool>())
    .marked(Mark::Referring)
    .needs(Right::Writing(&[
        Resource::Service,
        Resource::Intention,
        Resource::Mesh,
        Resource::Operator,
    ])),
    query(
        "/v1/config/{kind}",
        "List the config entries of a kind, or read one",
        get,
    )
    .with(&[READ, FILTER, WITH_RELEASES])
    .returns(one_of::<Vec<ConfigShown>, ConfigShown>()),
    route::delete("/v1/config/{kind}", "Delete a config entry", |call| {
        Box::pin(delete(call))
    })
    .bridged(Bridged::Copied)
    .at_primary()
    .with(&[CAS])
    .returns(one_of::<BTreeMap<String, bool>, bool>())
    .marked(Mark::Referring),
];

async fn put(call: &mut Call<'_>) -> Result<Response, Failure> {
    let cas = call.index_parameter("cas")?;
    let body = call.body(BODY_MAX).await?;
    Ok(json(&write(call, &body, cas).await?, call.pretty()))
}

/// Checks and writes an entry. Returns whether the condition was met.
pub(super) async fn write(
    call: &Call<'_>,
    body: &[u8],
    cas: Option<Index>,
) -> Result<bool, Failure> {
    let entry =
        ConfigEntry::decode(body).map_err(|error| Failure::BadRequest(error.to_string()))?;
    permit_write(&call.access()?, &entry)?;
    let check = || {
        validate(&entry)?;
        check_change(
            call,
            &call.api.cluster.registry(),
            entry.kind(),
            entry.name(),
            Some(&entry),
        )
    };
    call.api.heavy(check).await.map_err(Failure::Refused)?;

    for defaults in missing_defaults(call, &entry, cas)? {
        // Index 0 means "if absent", so an entry that was written meanwhile stays.
        set(call, &defaults, Some(Index(0))).await?;
    }
    set(call, &entry, cas).await
}

/// Checks that the caller may write an entry.
pub(super) fn permit_write(access: &Access, entry: &ConfigEntry) -> Result<(), Denial> {
    permit_change(access, entry.kind(), entry.name())?;

    // Callers of the service are sent there, with their own permissions.
    for service in entry.destinations() {
        access.permit(Resource::Service, service, Level::Read)?;
    }
    Ok(())
}

/// Returns the `service-defaults` to write before a rule that needs HTTP: those that instances imply,
/// if the caller may write all of them.
fn missing_defaults(
    call: &Call<'_>,
    entry: &ConfigEntry,
    cas: Option<Index>,
) -> Result<Vec<ConfigEntry>, Failure> {
    let registry = call.api.cluster.registry();
    let stored = registry.config(entry.kind(), entry.name());
    let stored_index = stored.map_or(Index(0), |row| row.modified);
    if cas.is_some_and(|cas| cas != stored_index) {
        return Ok(Vec::new());
    }

    let implied = implied_defaults(&registry, entry);
    let access = call.access()?;
    for defaults in &implied {
        permit_change(&access, defaults.kind(), defaults.name())?;
    }
    Ok(implied)
}

/// Writes an entry that has been checked. Returns whether the condition was met.
async fn set(call: &Call<'_>, entry: &ConfigEntry, cas: Option<Index>) -> Result<bool, Failure> {
    let outcome = call.propose_recorded(set_command(entry, cas)).await?;
    Ok(outcome == Outcome::ConditionMet(true))
}

pub(super) fn set_command(entry: &ConfigEntry, cas: Option<Index>) -> Command {
    let body = body_of(entry);
    Command::ConfigSet { body, cas }
}

/// The canonical JSON of an entry, as the registry stores it.
pub(super) fn body_of(entry: &ConfigEntry) -> Text {
    let json = entry.encode();
    json.into()
}

/// Checks an entry by itself.
pub(super) fn validate(entry: &ConfigEntry) -> Result<(), String> {
    check_stored("the entry", &serde_json::json!(entry))?;
    pattern_budget::check_entry(entry)?;
    entry
        .validate()
        .map_err(|error| EntryError::from(error).to_string())?;
    callboard_common::envoy::MeshTls::validate(entry)?;
    check_entry(entry)?;
    callboard::internal::rate_limit::validate(entry)
}

/// Deletes an entry that the caller may write. Returns whether the condition was met.
pub(super) async fn remove(
    call: &Call<'_>,
    kind: EntryKind,
    name: &str,
    cas: Option<Index>,
) -> Result<bool, Failure> {
    call.api
        .heavy(|| check_change(call, &call.api.cluster.registry(), kind, name, None))
        .await
        .map_err(Failure::Refused)?;
    Ok(call
        .propose_recorded(Command::ConfigDelete {
            kind,
            name: name.into(),
            cas,
        })
        .await?
        == Outcome::ConditionMet(true))
}

/// Checks a write or a deletion against the other entries, as far as the registry does not.
pub(super) fn check_change(
    call: &Call<'_>,
    registry: &Registry,
    kind: EntryKind,
    name: &str,
    entry: Option<&ConfigEntry>,
) -> Result<(), String> {
    if let Some(entry) = entry {
        check_external(registry, entry).map_err(|error| error.to_string())?;
    }

    ChainChange {
        registry,
        kind,
        name,
        entry,
    }
    .check(&call.api.identity.datacenter)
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

fn get(call: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    match kind_and_name(call) {
        ("", _) => Err(Failure::NotFound(
            "Must provide either a kind or both kind and name".to_owned(),
        )),
        (kind, "") => all(parse(kind)?, &options, call.params.has(RELEASES_PARAM)),
        (kind, name) => Ok(one(parse(kind)?, name)),
    }
}

fn parse(kind: &str) -> Result<EntryKind, Failure> {
    kind.parse()
        .map_err(|error: callboard_proto::config_entry::UnknownKind| {
            Failure::Refused(error.to_string())
        })
}

async fn delete(call: &Call<'_>) -> Result<Response, Failure> {
    let (kind, name) = kind_and_name(call);
    if kind.is_empty() || name.is_empty() {
        return Err(Failure::NotFound(
            "Must provide both a kind and name to delete".to_owned(),
        ));
    }
    let kind = parse(kind)?;
    permit_change(&call.access()?, kind, name)?;

    let cas = call.index_parameter("cas")?;
    let is_met = remove(call, kind, name, cas).await?;
    // As in Consul, only a conditional deletion responds with a boolean.
    Ok(match cas {
        None => json(&serde_json::Map::new(), call.pretty()),
        Some(_) => json(&is_met, call.pretty()),
    })
}

/// Checks that the caller may write or delete the entry of a kind and name.
///
/// `service:write` is also the right to be that service, with its certificates. So the right to
/// write both the mesh and the intentions of a service is enough for its routing rules.
pub(super) fn permit_change(access: &Access, kind: EntryKind, name: &str) -> Result<(), Denial> {
    let (resource, guarded) = guard(kind, name);
    let manages_rules = resource == Resource::Service
        && access.may(Resource::Mesh, "", Level::Write)
        && access.may(Resource::Intention, name, Level::Write)
        && access.may(Resource::Service, name, Level::Read);
    if manages_rules {
        return Ok(());
    }
    access.permit(resource, guarded, Level::Write)
}

/// The resource that needs write permission for an entry.
fn guard(kind: EntryKind, name: &str) -> (Resource, &str) {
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

/// The permission to read an entry; `None` for entries that every proxy needs.
pub(super) fn reading(kind: EntryKind, name: &str) -> Option<(Resource, &str, Level)> {
    match kind {
        EntryKind::ProxyDefaults | EntryKind::Mesh => None,
        EntryKind::IngressGateway | EntryKind::TerminatingGateway => {
            Some((Resource::Service, name, Level::Read))
        }
        // It has a private key.
        EntryKind::InlineCertificate => Some((Resource::Mesh, "", Level::Write)),
        kind => {
            let (resource, name) = guard(kind, name);
            Some((resource, name, Level::Read))
        }
    }
}

/// Returns whether the caller may read an entry.
pub(super) fn may_read(access: &Access, kind: EntryKind, name: &str) -> bool {
    reading(kind, name).is_none_or(|(resource, name, level)| access.allows(resource, name, level))
}

fn show(row: &ConfigRow) -> ConfigShown {
    ConfigShown {
        entry: (*row.entry).clone(),
        create_index: row.created,
        modify_index: row.modified,
    }
}

/// The entries of a kind.
struct EntryList {
    kind: EntryKind,
    with_releases: bool,
    filter: Arc<Filter<Document<ConfigEntries>>>,
}

impl EntryList {
    fn rows(&self, registry: &Registry) -> Vec<ConfigRow> {
        if self.with_releases {
            registry.configs_with_releases(self.kind)
        } else {
            registry.configs(self.kind).cloned().collect()
        }
    }

    fn may_read(&self, access: &Access, row: &ConfigRow) -> bool {
        may_read(access, self.kind, row.entry.name())
    }

    fn show(&self, row: &ConfigRow) -> Option<ConfigShown> {
        Some(show(row)).filter(|shown| self.filter.matches(&Document::of(shown)))
    }

    /// Passes all entries to `see`, or those that changed `since` an index; see [`Query::rows`].
    fn visit(
        &self,
        registry: &Registry,
        access: &Access,
        since: Option<Index>,
        see: &mut SeeRow<'_>,
    ) -> bool {
        let Some(index) = since else {
            let rows = self.rows(registry);
            for row in rows.iter().filter(|row| self.may_read(access, row)) {
                self.visit_row(row, see);
            }
            return true;
        };

        let Some(names) = registry.configs_changed_since(self.kind, index) else {
            return false;
        };
        for name in names {
            let row = registry.config_with_release(self.kind, name);
            match row.filter(|row| self.may_read(access, row)) {
                Some(row) => self.visit_row(row, see),
                None => see(&[name], 0, &|| None),
            }
        }
        true
    }

    fn visit_row(&self, row: &ConfigRow, see: &mut SeeRow<'_>) {
        // An entry that a release derives has no index.
        let version = XxHash3_64::oneshot_with_seed(row.modified.0, row.body().as_bytes());
        let name = row.entry.name().to_ascii_lowercase();
        see(&[&name], version, &|| Some(encode(&self.show(row)?, false)));
    }
}

fn all(kind: EntryKind, options: &ReadOptions, with_releases: bool) -> Result<Query, Failure> {
    let list = Arc::new(EntryList {
        kind,
        with_releases,
        filter: filter(options)?,
    });
    let for_rows = list.clone();
    let query = Query::json(vec![Topic::Config(kind)], move |registry, access| {
        let rows = list.rows(registry);
        let readable = rows.iter().filter(|row| list.may_read(access, row));
        readable
            .filter_map(|row| list.show(row))
            .collect::<Vec<_>>()
    })
    .shared();

    // Streams of the plain list are documented to send all entries with each change.
    if !with_releases {
        return Ok(query);
    }
    Ok(query
        .with_rows(move |registry, access, since, see| for_rows.visit(registry, access, since, see))
        .ordered_by(|name| name.concat()))
}

fn one(kind: EntryKind, name: &str) -> Query {
    let text = format!("Config entry not found for \"{kind}\" / {name:?}");
    let missing = move || Answer::text(StatusCode::NOT_FOUND, text.clone());
    let shown = Text::from(name);
    let indexed = shown.clone();
    let query = Query::one(
        vec![Topic::Config(kind)],
        move |registry, _| registry.config(kind, &shown).map(show),
        missing,
    )
    .indexed(move |registry| Some(registry.config(kind, &indexed)?.modified));
    match reading(kind, name) {
        Some((resource, name, level)) => query.needs(resource, name, level),
        None => query,
    }
}
