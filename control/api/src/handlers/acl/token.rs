//! `/v1/acl/token…`: reads of tokens. Only their owners and holders of `acl:write` see secrets.

use callboard_cluster::acl::{Access, Secret};
use callboard_proto::acl::rows::TokenRow;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::acl::{Token, TokenRequest};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::filter::shapes;
use callboard_proto::text::Text;
use callboard_registry::{AclTopic, Registry, Topic};
use http::StatusCode;

use super::read::rows;
use super::show::{expanded, shown};
use super::token_write::{change, create, remove};
use crate::query::{Answer, Query};
use crate::request::call::Call;
use crate::response::reply::Failure;
use crate::route::schema::*;
use crate::route::{Mark, Route, delete, put, query};

/// Selects tokens.
const WHICH: &[Parameter] = &[
    parameter(
        "policy",
        "Return only tokens with this policy id",
        Value::Text,
    ),
    parameter("role", "Return only tokens with this role id", Value::Text),
    parameter(
        "authmethod",
        "Return only tokens created by logins with this auth method",
        Value::Text,
    ),
    parameter(
        "servicename",
        "Return only tokens with an identity of this service",
        Value::Text,
    ),
];

const EXPANDED: &[Parameter] = &[parameter(
    "expanded",
    "Include the linked policies and roles in full",
    Value::Flag,
)];

pub(crate) const ROUTES: &[Route] = &[
    query("/v1/acl/tokens", "List tokens", list)
        .with(&[READ, FILTER, WHICH])
        .returns(schema_of::<Vec<Token>>())
        .marked(Mark::AccessControl),
    put("/v1/acl/token", "Create a token", |call| {
        Box::pin(create(call))
    })
    .with(&[IMPORT])
    .accepts(schema_of::<TokenRequest>())
    .returns(schema_of::<Token>())
    .manages_access(),
    query("/v1/acl/token/self", "Read the caller's own token", own)
        .with(&[READ, EXPANDED])
        .returns(schema_of::<Token>())
        .marked(Mark::AccessControl),
    query("/v1/acl/token/{accessor}", "Read a token", one)
        .with(&[READ, EXPANDED])
        .returns(schema_of::<Token>())
        .marked(Mark::AccessControl)
        .marked(Mark::Accessor),
    put(
        "/v1/acl/token/{accessor}",
        "Update a token; with /clone at the end, copy it",
        |call| Box::pin(change(call)),
    )
    .with(&[ROW_CAS])
    .accepts(maybe::<TokenRequest>())
    .returns(schema_of::<Token>())
    .manages_access()
    .marked(Mark::Accessor),
    delete("/v1/acl/token/{accessor}", "Delete a token", |call| {
        Box::pin(remove(call))
    })
    .with(&[ROW_CAS])
    .returns(schema_of::<bool>())
    .manages_access()
    .marked(Mark::Accessor),
];

/// What the listed tokens must have.
struct Tokens {
    policy: Option<String>,
    role: Option<String>,
    method: Option<String>,
    service: Option<String>,
}

impl Tokens {
    fn wants(&self, registry: &Registry, row: &TokenRow) -> bool {
        let policy = |id: &String| row.sources.policies.iter().any(|linked| **linked == **id);
        let role = |id: &String| row.roles.iter().any(|linked| **linked == **id);
        let method = |name: &String| row.auth_method.eq_ignore_ascii_case(name);
        let service = |name: &String| {
            let roles = row
                .roles
                .iter()
                .filter_map(|id| registry.acl_role(id))
                .map(|role| &role.sources);
            std::iter::once(&row.sources)
                .chain(roles)
                .any(|sources| sources.services.iter().any(|row| *row.service == **name))
        };
        self.policy.as_ref().is_none_or(policy)
            && self.role.as_ref().is_none_or(role)
            && self.method.as_ref().is_none_or(method)
            && self.service.as_ref().is_none_or(service)
    }
}

fn list(call: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    let wanted = |name: &str| call.params.filled(name).map(str::to_owned);
    let tokens = Tokens {
        policy: wanted("policy"),
        role: wanted("role"),
        method: wanted("authmethod"),
        service: wanted("servicename"),
    };
    let acl = call.api.acl.clone();
    rows::<shapes::Tokens, _>(&options, AclTopic::Tokens, move |registry, access| {
        let secret = |row: &TokenRow| acl.settings().shown_secret(registry, access, row);
        let rows = registry
            .acl_tokens()
            .filter(|row| tokens.wants(registry, row));
        rows.map(|row| Token {
            legacy: Some(false),
            ..shown(registry, row, secret(row))
        })
        .collect()
    })
}

/// The token with the secret `own`, or else the one with the accessor id in the path.
fn token(call: &Call<'_>, own: Option<Secret>) -> Result<Query, Failure> {
    let api = call.api.shared()?;
    let accessor = Text::from(call.rest);
    let is_expanded = call.params.has("expanded");
    let find = move |registry: &Registry, access: &Access| {
        let row = own.as_ref().map_or_else(
            || registry.acl_token(&accessor),
            |own| registry.acl_token_of(&own.hash()),
        )?;
        let secret = match &own {
            None => api.acl.settings().shown_secret(registry, access, row),
            Some(secret) => secret.reveal(),
        };
        Some(if is_expanded {
            expanded(&api, registry, row, secret)
        } else {
            shown(registry, row, secret)
        })
    };
    Ok(Query::one(vec![Topic::Acl(AclTopic::Tokens)], find, || {
        Answer::text(StatusCode::FORBIDDEN, "ACL not found")
    }))
}

fn one(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    call.argument("Missing token AccessorID")?;
    Ok(token(call, None)?.needs(Resource::Acl, "", Level::Read))
}

fn own(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    token(
        call,
        Some(
            call.token
                .clone()
                .ok_or(callboard_cluster::acl::UnknownToken)?,
        ),
    )
}
