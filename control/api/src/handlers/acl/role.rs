//! `/v1/acl/role…`: permissions shared by several tokens.

use std::sync::Arc;

use callboard_cluster::acl::Access;
use callboard_cluster::acl::digest;
use callboard_proto::Index;
use callboard_proto::acl::rows::{RoleRow, Sources};
use callboard_proto::api::acl::{PolicySources, Role, RoleRequest};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::filter::shapes::Roles;
use callboard_proto::text::Text;
use callboard_registry::{AclCommand, AclTopic, ConditionalWrite, Premise, Registry, Write};
use http::StatusCode;

use super::input::{description, name, sources, uuid};
use super::management::check_role;
use super::read::{Missing, row, rows};
use super::show::shown_role;
use crate::query::Query;
use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Mark, Route, delete, put, query};

/// The longest name of a role.
const NAME_MAX: usize = 256;
const WHICH: &[Parameter] = &[parameter(
    "policy",
    "Return only roles with this policy id",
    Value::Text,
)];

pub(crate) const ROUTES: &[Route] = &[
    query("/v1/acl/roles", "List roles", list)
        .with(&[READ, FILTER, WHICH])
        .returns(schema_of::<Vec<Role>>())
        .marked(Mark::AccessControl),
    put("/v1/acl/role", "Create a role", |call| {
        Box::pin(create(call))
    })
    .at_primary()
    .with(&[IMPORT])
    .accepts(schema_of::<RoleRequest>())
    .returns(schema_of::<Role>())
    .manages_access(),
    query("/v1/acl/role/name/{name}", "Read a role by name", by_name)
        .with(&[READ])
        .returns(schema_of::<Role>())
        .marked(Mark::AccessControl),
    query("/v1/acl/role/{id}", "Read a role by id", by_id)
        .with(&[READ])
        .returns(schema_of::<Role>())
        .marked(Mark::AccessControl),
    put("/v1/acl/role/{id}", "Update a role", |call| {
        Box::pin(change(call))
    })
    .with(&[ROW_CAS])
    .at_primary()
    .accepts(schema_of::<RoleRequest>())
    .returns(schema_of::<Role>())
    .manages_access(),
    delete(
        "/v1/acl/role/{id}",
        "Delete a role and all links to it",
        |call| Box::pin(remove(call)),
    )
    .with(&[ROW_CAS])
    .at_primary()
    .returns(schema_of::<bool>())
    .manages_access(),
];

/// The response for a missing role.
const MISSING: Missing = (StatusCode::NOT_FOUND, "Role not found");

fn list(call: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    let policy = call.params.filled("policy").map(str::to_owned);
    let shown = move |registry: &Registry, _: &Access| sorted_roles(registry, policy.as_deref());
    rows::<Roles, _>(&options, AclTopic::Roles, shown)
}

/// The roles in the order of their names; with a `policy` id, only those that link to it.
fn sorted_roles(registry: &Registry, policy: Option<&str>) -> Vec<Role> {
    let wanted = |row: &&Arc<RoleRow>| {
        policy.is_none_or(|id| row.sources.policies.iter().any(|linked| **linked == *id))
    };
    let mut roles: Vec<Role> = registry
        .acl_roles()
        .filter(wanted)
        .map(|row| shown_role(registry, row))
        .collect();
    roles.sort_by(|one, other| one.name.cmp(&other.name));
    roles
}

fn by_id(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let id: Text = call.argument("Missing role ID")?.into();
    let shown =
        move |registry: &Registry| registry.acl_role(&id).map(|row| shown_role(registry, row));
    Ok(row(AclTopic::Roles, shown, MISSING))
}

fn by_name(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let name: Text = call.argument("Missing role Name")?.into();
    let shown = move |registry: &Registry| {
        registry
            .acl_role_named(&name)
            .map(|row| shown_role(registry, row))
    };
    Ok(row(AclTopic::Roles, shown, MISSING))
}

async fn create(call: &mut Call<'_>) -> Result<Response, Failure> {
    let request: RoleRequest = call.acl_body("Role").await?;
    let id = call.new_id(
        &request.id,
        "Cannot specify the ID when creating a new role",
    )?;
    put_role(call, id.into(), request, Write::Create).await
}

async fn change(call: &mut Call<'_>) -> Result<Response, Failure> {
    let id: Text = call.argument("Missing role ID")?.into();
    let request: RoleRequest = call.acl_body("Role").await?;
    if !request.id.is_empty() && *request.id != *id {
        return Err(Failure::BadRequest(
            "Role ID in URL and payload do not match".to_owned(),
        ));
    }
    uuid("role ID", &id)?;
    put_role(call, id, request, Write::Update).await
}

/// Validates and stores a role, and responds with the stored row.
async fn put_role(
    call: &Call<'_>,
    id: Text,
    request: RoleRequest,
    write: Write,
) -> Result<Response, Failure> {
    let registry = call.api.cluster.registry();
    let given = PolicySources {
        policies: request.policies,
        services: request.service_identities,
        nodes: request.node_identities,
        templated: request.templated_policies,
    };
    let name = name("Role", &request.name, NAME_MAX)?;
    let description = description(&request.description)?;
    let sources = sources(&registry, &given)?;
    // The change must not take `global-management` from the last token that has it.
    check_role(&registry, &id, &sources)?;

    let role = Box::new(RoleRow {
        id: id.clone(),
        hash: digest(&(&name, &description, &sources)),
        name,
        description,
        sources,
        // The state machine sets the indexes.
        created: Index::ZERO,
        modified: Index::ZERO,
    });
    let premise = call.cas(|seen| Premise::Role(id.clone(), seen))?;
    let command = AclCommand::RolePut { role, write };
    call.propose_if(premise, ConditionalWrite::Acl(command), None)
        .await?;

    let registry = call.api.cluster.registry();
    let row = registry
        .acl_role(&id)
        .ok_or_else(|| Failure::deleted_meanwhile("role"))?;
    Ok(json(&shown_role(&registry, row), call.pretty()))
}

async fn remove(call: &Call<'_>) -> Result<Response, Failure> {
    let id: Text = call.argument("Missing role ID")?.into();
    uuid("role ID", &id)?;
    check_role(&call.api.cluster.registry(), &id, &Sources::default())?;
    let premise = call.cas(|seen| Premise::Role(id.clone(), seen))?;
    let command = AclCommand::RoleDelete { id };
    call.propose_if(premise, ConditionalWrite::Acl(command), None)
        .await?;
    Ok(json(&true, call.pretty()))
}
