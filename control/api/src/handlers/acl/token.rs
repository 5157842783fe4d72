//! `/v1/acl/token…`: reads of tokens. Only their owners and holders of `acl:write` see secrets.

use std::sync::Arc;

use callboard_cluster::acl::{Access, AclSettings, Denial, Secret};
use callboard_proto::Index;
use callboard_proto::acl::rows::TokenRow;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::acl::{Token, TokenRequest};
use callboard_proto::filter::{Document, Filter, shapes};
use callboard_proto::text::Text;
use callboard_registry::{AclTopic, Registry, Topic};
use http::StatusCode;

use super::read::missing;
use super::show::{expanded, shown};
use super::token_write::{change, create, remove};
use crate::blocking_query::read;
use crate::question::{Answer, BlockingQuery};
use crate::reply::{Failure, Response, encode};
use crate::request::Call;
use crate::route::{Route, delete, get, put};
use crate::route_schema::*;
use crate::row_filter::filter;

/// Selects tokens.
const WHICH: &[Parameter] = &[
    parameter("policy", "Return only tokens with this policy id", Value::Text),
    parameter("role", "Return only tokens with this role id", Value::Text),
    parameter("authmethod", "Return only tokens created by logins with this auth method", Value::Text),
    parameter("servicename", "Return only tokens with an identity of this service", Value::Text),
];

const EXPANDED: &[Parameter] = &[parameter("expanded", "Include the linked policies and roles in full", Value::Flag)];

pub(crate) const ROUTES: &[Route] = &[
    Route {
        path: "/v1/acl/tokens",
        operations: &[get("List tokens", |call| Box::pin(list(call)))
            .with(&[READ, FILTER, WHICH])
            .returns(schema_of::<Vec<Token>>())],
    },
    Route {
        path: "/v1/acl/token",
        operations: &[put("Create a token", |call| Box::pin(create(call)))
            .with(&[IMPORT])
            .accepts(schema_of::<TokenRequest>())
            .returns(schema_of::<Token>())],
    },
    Route {
        path: "/v1/acl/token/self",
        operations: &[get("Read the caller's own token", |call| Box::pin(own(call)))
            .with(&[READ, EXPANDED])
            .returns(schema_of::<Token>())],
    },
    Route {
        path: "/v1/acl/token/",
        operations: &[
            get("Read a token", |call| Box::pin(one(call)))
                .of("accessor")
                .with(&[READ, EXPANDED])
                .returns(schema_of::<Token>()),
            put("Update a token; with /clone at the end, copy it", |call| Box::pin(change(call)))
                .of("accessor")
                .accepts(maybe::<TokenRequest>())
                .returns(schema_of::<Token>()),
            delete("Delete a token", |call| Box::pin(remove(call))).of("accessor").returns(schema_of::<bool>()),
        ],
    },
];

struct Tokens<'a> {
    settings: &'a AclSettings,
    policy: Option<String>,
    role: Option<String>,
    method: Option<String>,
    service: Option<String>,
    filter: Arc<Filter<Document<shapes::Tokens>>>,
    pretty: bool,
}

impl Tokens<'_> {
    fn wants(&self, registry: &Registry, row: &TokenRow) -> bool {
        let policy = |id: &String| row.sources.policies.iter().any(|linked| **linked == **id);
        let role = |id: &String| row.roles.iter().any(|linked| **linked == **id);
        let method = |name: &String| row.auth_method.eq_ignore_ascii_case(name);
        let service = |name: &String| {
            let roles = row.roles.iter().filter_map(|id| registry.acl_role(id)).map(|role| &role.sources);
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

impl BlockingQuery for Tokens<'_> {
    fn topics(&self) -> Vec<Topic> {
        vec![Topic::Acl(AclTopic::Tokens)]
    }

    fn index(&self, registry: &Registry) -> Index {
        registry.acl_index(AclTopic::Tokens)
    }

    fn permit(&self, access: &Access) -> Result<(), Denial> {
        access.permit(Resource::Acl, "", Level::Read)
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let secret = |row: &TokenRow| self.settings.shown_secret(registry, access, row);
        let rows = registry.acl_tokens().filter(|row| self.wants(registry, row));
        let tokens = rows
            .map(|row| Token { legacy: Some(false), ..shown(registry, row, secret(row)) })
            .filter(|token| self.filter.matches(&Document::of(token)));
        Answer::Json(encode(&tokens.collect::<Vec<_>>(), self.pretty))
    }
}

async fn list(call: &Call<'_>) -> Result<Response, Failure> {
    call.acl_enabled()?;
    let options = call.read_options()?;
    let wanted = |name: &str| call.params.filled(name).map(str::to_owned);
    let question = Tokens {
        settings: call.api.acl.settings(),
        policy: wanted("policy"),
        role: wanted("role"),
        method: wanted("authmethod"),
        service: wanted("servicename"),
        filter: filter(&options)?,
        pretty: call.pretty(),
    };
    read(call, &options, &question).await
}

enum Which {
    /// By accessor id, for callers that may read tokens.
    Other(Text),
    /// By secret, for its owner.
    Own(Secret),
}

struct OneToken<'a> {
    call: &'a Call<'a>,
    which: Which,
    expanded: bool,
}

impl OneToken<'_> {
    fn find<'r>(&self, registry: &'r Registry) -> Option<&'r Arc<TokenRow>> {
        match &self.which {
            Which::Other(accessor) => registry.acl_token(accessor),
            Which::Own(secret) => registry.acl_token_of(&secret.hash()),
        }
    }
}

impl BlockingQuery for OneToken<'_> {
    fn topics(&self) -> Vec<Topic> {
        vec![Topic::Acl(AclTopic::Tokens)]
    }

    fn index(&self, registry: &Registry) -> Index {
        registry.acl_index(AclTopic::Tokens)
    }

    fn is_absent(&self, registry: &Registry) -> bool {
        self.find(registry).is_none()
    }

    fn permit(&self, access: &Access) -> Result<(), Denial> {
        match &self.which {
            Which::Other(_) => access.permit(Resource::Acl, "", Level::Read),
            Which::Own(_) => Ok(()),
        }
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let Some(row) = self.find(registry) else { return missing(StatusCode::FORBIDDEN, "ACL not found") };
        let secret = match &self.which {
            Which::Other(_) => self.call.api.acl.settings().shown_secret(registry, access, row),
            Which::Own(secret) => secret.reveal(),
        };
        let token = match self.expanded {
            true => expanded(self.call, registry, row, secret),
            false => shown(registry, row, secret),
        };
        Answer::Json(encode(&token, self.call.pretty()))
    }
}

async fn one(call: &Call<'_>) -> Result<Response, Failure> {
    call.acl_enabled()?;
    let options = call.read_options()?;
    let which = Which::Other(call.argument("Missing token AccessorID")?.into());
    read(call, &options, &OneToken { call, which, expanded: call.params.has("expanded") }).await
}

async fn own(call: &Call<'_>) -> Result<Response, Failure> {
    call.acl_enabled()?;
    let options = call.read_options()?;
    let which = Which::Own(call.token.clone().ok_or(callboard_cluster::acl::UnknownToken)?);
    read(call, &options, &OneToken { call, which, expanded: call.params.has("expanded") }).await
}
