//! `/v1/acl/polic…` and `/v1/acl/templated-polic…`: policies and policy templates.

use std::collections::BTreeMap;

use callboard_cluster::acl::Access;
use callboard_cluster::acl::seed;
use callboard_proto::Index;
use callboard_proto::acl::Resource;
use callboard_proto::acl::rows::PolicyRow;
use callboard_proto::acl::templates::Template;
use callboard_proto::acl::{Level, RuleSet};
use callboard_proto::api::acl::{Policy, PolicyRequest, TemplateShown, TemplateVariables};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::filter::shapes::Policies;
use callboard_proto::text::{Text, clip};
use callboard_registry::{AclCommand, AclTopic, ConditionalWrite, Premise, Registry, Write};
use http::StatusCode;

use super::input::{datacenters, description, name, template_name, uuid};
use super::read::{Missing, row, rows};
use super::show::{shown_policy, synthetic_policy, texts};
use crate::query::Query;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Mark, Right, Route, delete, get, post, put, query, ready};

/// The longest name of a policy.
const NAME_MAX: usize = 128;

pub(crate) const ROUTES: &[Route] = &[
    query(
        "/v1/acl/policies",
        "List policies without their rules",
        list,
    )
    .with(&[READ, FILTER])
    .returns(schema_of::<Vec<Policy>>())
    .marked(Mark::AccessControl),
    put("/v1/acl/policy", "Create a policy", |call| {
        Box::pin(create(call))
    })
    .at_primary()
    .with(&[IMPORT])
    .accepts(schema_of::<PolicyRequest>())
    .returns(schema_of::<Policy>())
    .manages_access(),
    query(
        "/v1/acl/policy/name/{name}",
        "Read a policy by name",
        by_name,
    )
    .with(&[READ])
    .returns(schema_of::<Policy>())
    .marked(Mark::AccessControl),
    query("/v1/acl/policy/{id}", "Read a policy by id", by_id)
        .with(&[READ])
        .returns(schema_of::<Policy>())
        .marked(Mark::AccessControl),
    put("/v1/acl/policy/{id}", "Update a policy", |call| {
        Box::pin(change(call))
    })
    .with(&[ROW_CAS])
    .at_primary()
    .accepts(schema_of::<PolicyRequest>())
    .returns(schema_of::<Policy>())
    .manages_access(),
    delete(
        "/v1/acl/policy/{id}",
        "Delete a policy and all links to it",
        |call| Box::pin(remove(call)),
    )
    .with(&[ROW_CAS])
    .at_primary()
    .returns(schema_of::<bool>())
    .manages_access(),
    get(
        "/v1/acl/templated-policies",
        "List policy templates by name",
        |call| ready(templates(call)),
    )
    .returns(schema_of::<BTreeMap<String, TemplateShown>>())
    .marked(Mark::AccessControl)
    .needs(Right::Global(Resource::Acl, Level::Read)),
    get(
        "/v1/acl/templated-policy/name/{name}",
        "Read a policy template",
        |call| ready(template(call)),
    )
    .returns(schema_of::<TemplateShown>())
    .marked(Mark::AccessControl)
    .needs(Right::Global(Resource::Acl, Level::Read)),
    post(
        "/v1/acl/templated-policy/preview/{name}",
        "Show the policy that a template generates",
        |call| Box::pin(preview(call)),
    )
    .accepts(maybe::<TemplateVariables>())
    .returns(schema_of::<Policy>())
    .marked(Mark::AccessControl)
    .needs(Right::Global(Resource::Acl, Level::Read)),
];

/// A policy in a list.
fn listed(row: &PolicyRow) -> Policy {
    let datacenters = (!row.datacenters.is_empty()).then(|| texts(&row.datacenters));
    Policy {
        rules: None,
        datacenters: Some(datacenters),
        ..shown_policy(row)
    }
}

/// The response for a missing policy.
// Clients look for the last three words.
const MISSING: Missing = (
    StatusCode::NOT_FOUND,
    "Requested policy does not exist: ACL not found",
);

fn list(_: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    let shown = move |registry: &Registry, _: &Access| {
        let mut policies: Vec<Policy> = registry.acl_policies().map(|row| listed(row)).collect();
        policies.sort_by(|one, other| one.name.cmp(&other.name));
        policies
    };
    rows::<Policies, _>(&options, AclTopic::Policies, shown)
}

fn by_id(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let id: Text = call.argument("Missing policy ID")?.into();
    uuid("policy ID", &id)?;
    Ok(row(
        AclTopic::Policies,
        move |registry| registry.acl_policy(&id).map(|row| shown_policy(row)),
        MISSING,
    ))
}

fn by_name(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let name: Text = call.argument("Missing policy Name")?.into();
    Ok(row(
        AclTopic::Policies,
        move |registry| {
            registry
                .acl_policy_named(&name)
                .map(|row| shown_policy(row))
        },
        MISSING,
    ))
}

async fn create(call: &mut Call<'_>) -> Result<Response, Failure> {
    let request: PolicyRequest = call.acl_body("Policy").await?;
    let id = call.new_id(
        &request.id,
        "Cannot specify the ID when creating a new policy",
    )?;
    put_policy(call, id.into(), &request, Write::Create).await
}

async fn change(call: &mut Call<'_>) -> Result<Response, Failure> {
    let id: Text = call.argument("Missing policy ID")?.into();
    let request: PolicyRequest = call.acl_body("Policy").await?;
    if !request.id.is_empty() && *request.id != *id {
        return Err(Failure::BadRequest(
            "Policy ID in URL and payload do not match".to_owned(),
        ));
    }
    uuid("policy ID", &id)?;
    put_policy(call, id, &request, Write::Update).await
}

/// Validates and stores a policy, and responds with the stored row.
async fn put_policy(
    call: &mut Call<'_>,
    id: Text,
    request: &PolicyRequest,
    write: Write,
) -> Result<Response, Failure> {
    let read = call.api.heavy(|| RuleSet::read_known(&request.rules)).await;
    let (_, ignored) = read.map_err(|error| Failure::Refused(error.to_string()))?;
    call.unknown
        .extend(ignored.iter().map(|name| format!("Rules.{}", clip(name))));

    let registry = call.api.cluster.registry();
    let policy = PolicyRow {
        // A built-in policy keeps its name, which is invalid for new policies.
        name: match registry
            .acl_policy(&id)
            .filter(|known| *known.name == *request.name)
        {
            Some(known) => known.name.clone(),
            None => name("Policy", &request.name, NAME_MAX)?,
        },
        description: description(&request.description)?,
        rules: request.rules.as_str().into(),
        datacenters: datacenters(&request.datacenters)?,
        hash: Text::default(),
        created: Index::ZERO,
        modified: Index::ZERO,
        id: id.clone(),
    };
    let policy = Box::new(seed::digested_policy(policy));
    let premise = call.cas(|seen| Premise::Policy(id.clone(), seen))?;
    let command = AclCommand::PolicyPut { policy, write };
    call.propose_if(premise, ConditionalWrite::Acl(command), None)
        .await?;

    let registry = call.api.cluster.registry();
    let row = registry
        .acl_policy(&id)
        .ok_or_else(|| Failure::deleted_meanwhile("policy"))?;
    Ok(json(&shown_policy(row), call.pretty()))
}

async fn remove(call: &Call<'_>) -> Result<Response, Failure> {
    let id: Text = call.argument("Missing policy ID")?.into();
    uuid("policy ID", &id)?;
    let premise = call.cas(|seen| Premise::Policy(id.clone(), seen))?;
    let command = AclCommand::PolicyDelete { id };
    call.propose_if(premise, ConditionalWrite::Acl(command), None)
        .await?;
    Ok(json(&true, call.pretty()))
}

fn shown_template(template: Template) -> TemplateShown {
    TemplateShown {
        template_name: template.as_str().to_owned(),
        schema: template.schema().to_owned(),
        template: template.text(),
        description: template.description().to_owned(),
    }
}

fn templates(call: &Call<'_>) -> Result<Response, Failure> {
    let templates = Template::ALL.map(|template| (template.as_str(), shown_template(template)));
    Ok(json(&BTreeMap::from(templates), call.pretty()))
}

fn named(call: &Call<'_>) -> Result<Template, Failure> {
    let name = call.argument("Missing templated policy Name")?;
    let unknown = || Failure::NotFound(format!("Invalid templated policy Name: {:?}", clip(name)));
    Template::from_name(name).ok_or_else(unknown)
}

fn template(call: &Call<'_>) -> Result<Response, Failure> {
    Ok(json(&shown_template(named(call)?), call.pretty()))
}

async fn preview(call: &mut Call<'_>) -> Result<Response, Failure> {
    let template = named(call)?;
    let body = call.body(BODY_MAX).await?;
    let variables: TemplateVariables = if body.is_empty() {
        TemplateVariables::default()
    } else {
        call.decode(&body)?
    };
    let name = template_name(template, Some(&variables))?;
    let description = format!(
        "synthetic policy generated from templated policy: {}",
        template.as_str()
    );
    let policy = Policy {
        id: uuid::Uuid::new_v4().to_string(),
        ..synthetic_policy(template, &name, description)
    };
    Ok(json(&policy, call.pretty()))
}
