//! `/v1/query…`: prepared queries.

use callboard_cluster::View;
use callboard_cluster::acl::{Access, Secret};
use callboard_node::catalog::service_entry;
use callboard_node::datacenters::copies::{ALL, Failover};
use callboard_proto::Index;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::prepared::{
    QueryCreated, QueryExplained, QueryResult, QueryShown, ReadMeta,
};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::prepared::{DEFINITION_MAX, QueryDefinition, uuid_form};
use callboard_registry::prepared_query::{Asker, has_failover, matching_instances, sort_near};
use callboard_registry::{Command, QueryBody, QueryCommand, QueryRow, Registry, Resolved, Topic};
use http::{HeaderValue, Method, StatusCode};

use crate::query::{Answer, Query};
use crate::read::blocking::read;
use crate::read::headers::{stamp, stamp_cache};
use crate::request::call::Call;
use crate::response::reply::{self, Failure, Response, encode, json};
use crate::route::schema::*;
use crate::route::{Bridged, Mark, Route, delete, get, post, put, query};

pub(crate) const ROUTES: &[Route] = &[
    query("/v1/query", "List prepared queries", |_, _| {
        Ok(Query::json(vec![Topic::Queries], list))
    })
    .with(&[READ])
    .returns(schema_of::<Vec<QueryShown>>()),
    post("/v1/query", "Create a prepared query", |call| {
        Box::pin(create(call))
    })
    .bridged(Bridged::Copied)
    .with(&[IMPORT])
    .accepts(schema_of::<QueryDefinition>())
    .returns(schema_of::<QueryCreated>())
    .marked(Mark::Referring),
    get(
        "/v1/query/{query}",
        "Read a prepared query by id; with /execute or /explain at the end, run or explain it by \
         id or name",
        |call| Box::pin(one(call)),
    )
    .with(&[READ, RUN])
    .returns(Body::Json(|generator| {
        let all = [
            generator.subschema_for::<Vec<QueryShown>>(),
            generator.subschema_for::<QueryResult>(),
            generator.subschema_for::<QueryExplained>(),
        ];
        schemars::json_schema!({"anyOf": all})
    }))
    .marked(Mark::FailsOver),
    put("/v1/query/{query}", "Replace a prepared query", |call| {
        Box::pin(update(call))
    })
    .bridged(Bridged::Copied)
    .accepts(schema_of::<QueryDefinition>())
    .marked(Mark::Referring),
    delete("/v1/query/{query}", "Delete a prepared query", |call| {
        Box::pin(remove(call))
    })
    .bridged(Bridged::Copied)
    .marked(Mark::Referring),
];

const NOT_FOUND: &str = "Query not found";

/// Parses the definition in the body.
async fn definition(call: &mut Call<'_>) -> Result<QueryDefinition, Failure> {
    let body = call.body(DEFINITION_MAX).await?;
    let mut definition: QueryDefinition = call.decode(&body)?;
    definition.session = definition.session.to_ascii_lowercase();
    Ok(definition)
}

/// Checks the permission for a query's name. A query without a name can be changed by any caller
/// that knows its id.
fn permit(call: &Call<'_>, definition: &QueryDefinition) -> Result<(), Failure> {
    if definition.name.is_empty() && !definition.is_template() {
        Ok(())
    } else {
        call.permit(Resource::Query, &definition.name, Level::Write)
    }
}

fn body(definition: &QueryDefinition) -> QueryBody {
    QueryBody(
        String::from_utf8_lossy(&encode(definition, false))
            .as_ref()
            .into(),
    )
}

async fn create(call: &mut Call<'_>) -> Result<Response, Failure> {
    let mut definition = definition(call).await?;
    definition.id = call.new_id(
        &definition.id,
        "ID must be empty when creating a new prepared query",
    )?;
    permit(call, &definition)?;
    call.api
        .heavy(|| definition.validate())
        .await
        .map_err(|error| Failure::Refused(error.0))?;
    call.api
        .cluster
        .propose(Command::Query(QueryCommand::Create(body(&definition))))
        .await?;
    Ok(json(&QueryCreated { id: definition.id }, call.pretty()))
}

/// The id in the path, if the query exists and the caller may change it.
fn writable_id(call: &Call<'_>, method: Method) -> Result<String, Failure> {
    if verb(call.rest).1.is_some() {
        return Err(Failure::Method {
            method,
            allowed: HeaderValue::from_static("OPTIONS,GET"),
        });
    }
    let not_found = || Failure::NotFound(NOT_FOUND.to_owned());
    let id = uuid_form(call.argument(NOT_FOUND)?).ok_or_else(not_found)?;
    let registry = call.api.cluster.registry();
    permit(call, &registry.query(&id).ok_or_else(not_found)?.definition)?;
    Ok(id)
}

async fn update(call: &mut Call<'_>) -> Result<Response, Failure> {
    let id = writable_id(call, Method::PUT)?;
    let mut definition = definition(call).await?;
    definition.id = id;
    permit(call, &definition)?;
    call.api
        .heavy(|| definition.validate())
        .await
        .map_err(|error| Failure::Refused(error.0))?;
    call.api
        .cluster
        .propose(Command::Query(QueryCommand::Update(body(&definition))))
        .await?;
    Ok(reply::empty())
}

async fn remove(call: &Call<'_>) -> Result<Response, Failure> {
    let id = writable_id(call, Method::DELETE)?;
    call.api
        .cluster
        .propose(Command::Query(QueryCommand::Delete(id.into())))
        .await?;
    Ok(reply::empty())
}

/// A query as the caller may see it. A query without a name is not listed; it is found only by its
/// id.
fn show(row: &QueryRow, access: &Access, by_id: bool) -> Option<QueryShown> {
    let definition = &row.definition;
    let manages = access.may(Resource::Acl, "", Level::Write);
    let nameless = definition.name.is_empty() && !definition.is_template();
    let visible = if nameless {
        by_id || manages
    } else {
        access.allows(Resource::Query, &definition.name, Level::Read)
    };
    visible.then(|| QueryShown::of(definition, row.created, row.modified, manages))
}

fn list(registry: &Registry, access: &Access) -> Vec<QueryShown> {
    registry
        .queries()
        .filter_map(|row| show(row, access, false))
        .collect()
}

/// Splits the path into a query and an optional verb.
fn verb(rest: &str) -> (&str, Option<&str>) {
    match rest.rsplit_once('/') {
        Some((query, verb @ ("execute" | "explain"))) => (query, Some(verb)),
        _ => (rest, None),
    }
}

async fn one(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    match verb(call.rest) {
        (query, Some("execute")) => execute(call, &options, query).await,
        (query, Some(_)) => explain(call, &options, query).await,
        (id, None) => {
            let id = uuid_form(id).ok_or_else(|| Failure::NotFound(NOT_FOUND.to_owned()))?;
            let find = move |registry: &Registry, access: &Access| {
                Some([show(registry.query(&id)?, access, true)?])
            };
            let missing = || Answer::text(StatusCode::NOT_FOUND, NOT_FOUND);
            read(
                call,
                &options,
                Query::one(vec![Topic::Queries], find, missing),
            )
            .await
        }
    }
}

fn resolve<'a>(view: &'a View, query: &str) -> Result<Resolved<'a>, Failure> {
    let found = view
        .registry
        .resolve_query(query)
        .map_err(|error| Failure::Refused(error.0))?;
    found.ok_or_else(|| Failure::NotFound(NOT_FOUND.to_owned()))
}

fn meta(view: &View, options: &ReadOptions) -> ReadMeta {
    ReadMeta {
        index: 1,
        last_contact: view.last_contact.as_millis() as u64,
        known_leader: view.known_leader,
        consistency_level: options.consistency.as_str().into(),
        not_modified: false,
        backend: 0,
    }
}

/// Runs a prepared query. If this datacenter has no matching instance, the query may fail over to
/// another one, whose instances are read from the copy that this server keeps of them.
async fn execute(call: &Call<'_>, options: &ReadOptions, query: &str) -> Result<Response, Failure> {
    let limit = limit(call)?;
    let own_view = call.view(options).await?;
    let query = resolve(&own_view, query)?.query;
    let mut wanted = query.service.clone();
    wanted.connect |= call.params.has("connect");

    // A token that is stored in the query replaces the caller's.
    let stored_token = Some(query.token.0.as_str())
        .filter(|token| !token.is_empty())
        .map(Secret::new);
    let access = match &stored_token {
        None => call.access_in(&own_view.registry)?,
        Some(token) => call.api.acl.access(&own_view.registry, Some(token))?,
    };
    let mut found = matching_instances(&own_view.registry, &wanted);
    found.retain(|fit| {
        access.allows(Resource::Node, fit.node.name.as_str(), Level::Read)
            && access.allows(
                Resource::Service,
                fit.instance.service.as_str(),
                Level::Read,
            )
    });

    let mut failover = Failover {
        tried: 0,
        view: None,
    };
    if found.is_empty() && has_failover(&wanted) {
        if !call.api.cluster.is_server() {
            // Only servers keep copies of other datacenters. This error has the request forwarded.
            return Err(Failure::Elsewhere(ALL.to_owned()));
        }
        let token = stored_token.as_ref().or(call.token.as_ref());
        let token = call.api.acl.token_of(token);
        failover = call.api.copies.fail_over(&wanted, &token).await;
    }

    // After a failover, the rows and their freshness are those of the copy.
    let mut view = View {
        registry: own_view.registry.clone(),
        ..own_view
    };
    let mut datacenter = call.api.datacenter().clone();
    if let Some(copy) = &failover.view {
        view = View {
            registry: copy.registry.clone(),
            known_leader: copy.is_live,
            last_contact: copy.age,
        };
        found = copy.matching(&wanted);
        datacenter = copy.datacenter.as_str().into();
    }

    // The shuffle spreads callers that take the first instance. The limit comes after the sort, so
    // that the nearest instances remain.
    fastrand::shuffle(&mut found);
    let asker = Asker {
        agent: Some(call.asked_node()),
        address: call.from,
    };
    let near = options.near.as_deref().unwrap_or(&wanted.near);
    if let Some(near) = asker.near(&view.registry, near) {
        sort_near(&view.registry, &near, &mut found, |fit| &fit.node.name);
    }
    if limit > 0 {
        found.truncate(limit);
    }

    let result = QueryResult {
        failovers: failover.tried,
        nodes: found
            .iter()
            .map(|fit| service_entry(&view.registry, fit.node, fit.instance, &datacenter))
            .collect(),
        service: wanted.service,
        dns: query.dns.clone(),
        datacenter,
        meta: meta(&view, options),
    };
    let mut response = call.filtered(&result, &access);
    stamp(&mut response, Index(1), &view, options);
    if options.cached {
        stamp_cache(&mut response, call);
    }
    Ok(response)
}

/// The maximum number of instances in a result; 0 means all.
fn limit(call: &Call<'_>) -> Result<usize, Failure> {
    let Some(text) = call.params.filled("limit") else {
        return Ok(0);
    };
    text.parse().map_err(|_not_a_number| {
        Failure::BadRequest(format!("Invalid limit {text:?}: not a number"))
    })
}

async fn explain(call: &Call<'_>, options: &ReadOptions, query: &str) -> Result<Response, Failure> {
    let view = call.view(options).await?;
    let found = resolve(&view, query)?;
    let access = call.access_in(&view.registry)?;
    let by_id = uuid_form(query).is_some();
    let shown =
        show(found.row, &access, by_id).ok_or_else(|| Failure::NotFound(NOT_FOUND.to_owned()))?;

    // A template is shown as it was rendered for this name, but with the token as the caller may
    // see it.
    let rendered = QueryDefinition {
        token: shown.definition.token.clone(),
        ..(*found.query).clone()
    };
    let query = QueryShown {
        definition: rendered,
        ..shown
    };
    let mut response = json(
        &QueryExplained {
            query,
            meta: meta(&view, options),
        },
        call.pretty(),
    );
    stamp(&mut response, Index(1), &view, options);
    Ok(response)
}
