//! `/v1/acl/auth-method…` and `/v1/acl/binding-rule…`: how users log in, and which permissions a
//! login gets.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::acl::Access;
use callboard_cluster::acl::login;
use callboard_common::kubernetes::Kubernetes;
use callboard_node::login::jwks;
use callboard_proto::Index;
use callboard_proto::acl::rows::{AuthMethodRow, BindingRuleRow};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::acl::{AuthMethod, BindVars, BindingRule};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::duration::GoDuration;
use callboard_proto::filter::shapes::{AuthMethods, BindingRules};
use callboard_proto::json::check_stored;
use callboard_proto::text::{Text, clip};
use callboard_registry::{AclCommand, AclTopic, Command, Registry, Write};
use http::StatusCode;

use super::input::{description, name, uuid};
use super::read::{row, rows};
use crate::query::Query;
use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Bridged, Mark, Route, delete, put, query};

/// The longest name of an auth method.
const NAME_MAX: usize = 128;
/// The accepted types of auth methods.
const KINDS: [&str; 4] = ["aws-iam", "jwt", "kubernetes", "oidc"];
const WHICH: &[Parameter] = &[parameter(
    "authmethod",
    "Return only rules of this auth method",
    Value::Text,
)];

pub(crate) const ROUTES: &[Route] = &[
    query(
        "/v1/acl/auth-methods",
        "List auth methods without their settings",
        methods,
    )
    .with(&[READ, FILTER])
    .returns(schema_of::<Vec<AuthMethod>>())
    .marked(Mark::AccessControl),
    put("/v1/acl/auth-method", "Create an auth method", |call| {
        Box::pin(create_method(call))
    })
    .accepts(schema_of::<AuthMethod>())
    .returns(schema_of::<AuthMethod>())
    .manages_access(),
    query("/v1/acl/auth-method/{name}", "Read an auth method", method)
        .with(&[READ])
        .returns(schema_of::<AuthMethod>())
        .marked(Mark::AccessControl),
    put(
        "/v1/acl/auth-method/{name}",
        "Update an auth method",
        |call| Box::pin(change_method(call)),
    )
    .accepts(schema_of::<AuthMethod>())
    .returns(schema_of::<AuthMethod>())
    .manages_access(),
    delete(
        "/v1/acl/auth-method/{name}",
        "Delete an auth method with its binding rules and tokens",
        |call| Box::pin(remove_method(call)),
    )
    .returns(schema_of::<bool>())
    .manages_access(),
    query("/v1/acl/binding-rules", "List binding rules", rules)
        .bridged(Bridged::Forwarded)
        .with(&[READ, FILTER, WHICH])
        .returns(schema_of::<Vec<BindingRule>>())
        .marked(Mark::AccessControl),
    put("/v1/acl/binding-rule", "Create a binding rule", |call| {
        Box::pin(create_rule(call))
    })
    .accepts(schema_of::<BindingRule>())
    .returns(schema_of::<BindingRule>())
    .manages_access(),
    query("/v1/acl/binding-rule/{id}", "Read a binding rule", rule)
        .bridged(Bridged::Forwarded)
        .with(&[READ])
        .returns(schema_of::<BindingRule>())
        .marked(Mark::AccessControl),
    put(
        "/v1/acl/binding-rule/{id}",
        "Update a binding rule",
        |call| Box::pin(change_rule(call)),
    )
    .accepts(schema_of::<BindingRule>())
    .returns(schema_of::<BindingRule>())
    .manages_access(),
    delete(
        "/v1/acl/binding-rule/{id}",
        "Delete a binding rule",
        |call| Box::pin(remove_rule(call)),
    )
    .returns(schema_of::<bool>())
    .manages_access(),
];

fn shown_method(row: &AuthMethodRow) -> AuthMethod {
    AuthMethod {
        name: row.name.to_string(),
        kind: row.kind.to_string(),
        display_name: row.display_name.to_string(),
        description: row.description.to_string(),
        token_ttl_max: (!row.token_ttl_max.is_zero()).then(|| GoDuration::from(row.token_ttl_max)),
        token_locality: row.locality.to_string(),
        // The text was validated when it was written.
        config: Some(serde_json::from_str(&row.config).unwrap_or_default()),
        create_index: row.created,
        modify_index: row.modified,
    }
}

fn shown_rule(row: &BindingRuleRow) -> BindingRule {
    BindingRule {
        id: row.id.to_string(),
        description: row.description.to_string(),
        auth_method: row.auth_method.to_string(),
        selector: row.selector.to_string(),
        bind_type: row.bind_type.to_string(),
        bind_name: row.bind_name.to_string(),
        bind_vars: (!row.bind_variable.is_empty()).then(|| BindVars {
            name: row.bind_variable.to_string(),
        }),
        create_index: row.created,
        modify_index: row.modified,
    }
}

fn methods(_: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    let listed = |row: &Arc<AuthMethodRow>| AuthMethod {
        config: None,
        ..shown_method(row)
    };
    rows::<AuthMethods, _>(&options, AclTopic::AuthMethods, move |registry, _| {
        registry.acl_auth_methods().map(listed).collect()
    })
}

fn method(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let name: Text = call.argument("Missing auth method name")?.into();
    let may_write = call.access()?.may(Resource::Acl, "", Level::Write);
    let shown = move |registry: &Registry| {
        let mut method = shown_method(registry.acl_auth_method(&name)?);
        let fields = method.config.iter_mut().flatten();
        for (_, value) in fields.filter(|(name, _)| !may_write && is_secret_field(name)) {
            *value = "<hidden>".into();
        }
        Some(method)
    };
    Ok(row(
        AclTopic::AuthMethods,
        shown,
        (StatusCode::NOT_FOUND, "Auth method not found"),
    ))
}

/// The fields of `Config` with which the servers prove themselves to an identity provider.
fn is_secret_field(name: &str) -> bool {
    let secrets = [
        "ServiceAccountJWT",
        "OIDCClientSecret",
        "OIDCClientAssertion",
    ];
    let name = name.replace('_', "");
    secrets
        .iter()
        .any(|secret| secret.eq_ignore_ascii_case(&name))
}

fn rules(call: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    let of = call.params.filled("authmethod").map(str::to_owned);
    let wanted = move |row: &&Arc<BindingRuleRow>| {
        of.as_ref()
            .is_none_or(|method| row.auth_method.eq_ignore_ascii_case(method))
    };
    let shown = move |registry: &Registry, _: &Access| {
        registry
            .acl_binding_rules()
            .filter(&wanted)
            .map(|row| shown_rule(row))
            .collect()
    };
    rows::<BindingRules, BindingRule>(&options, AclTopic::BindingRules, shown)
}

fn rule(call: &Call<'_>, _: ReadOptions) -> Result<Query, Failure> {
    let id: Text = call.argument("Missing binding rule ID")?.into();
    let shown =
        move |registry: &Registry| registry.acl_binding_rule(&id).map(|row| shown_rule(row));
    Ok(row(
        AclTopic::BindingRules,
        shown,
        (StatusCode::NOT_FOUND, "Binding rule not found"),
    ))
}

async fn create_method(call: &mut Call<'_>) -> Result<Response, Failure> {
    let request: AuthMethod = call.acl_body("AuthMethod").await?;
    put_method(call, request, Write::Create).await
}

async fn change_method(call: &mut Call<'_>) -> Result<Response, Failure> {
    let name = call.argument("Missing auth method name")?.to_owned();
    let request: AuthMethod = call.acl_body("AuthMethod").await?;
    if !request.name.is_empty() && request.name != name {
        return Err(Failure::BadRequest(
            "AuthMethod name in URL and payload do not match".to_owned(),
        ));
    }
    put_method(call, AuthMethod { name, ..request }, Write::Update).await
}

/// Validates and stores an auth method, and responds with the stored row.
async fn put_method(
    call: &Call<'_>,
    request: AuthMethod,
    write: Write,
) -> Result<Response, Failure> {
    let name = name("Auth Method", &request.name, NAME_MAX)?;
    if !KINDS.contains(&request.kind.as_str()) {
        let text = format!(
            "Invalid Auth Method: Type {:?} is invalid; accepted: {}",
            clip(&request.kind),
            KINDS.join(", ")
        );
        return Err(Failure::Refused(text));
    }
    if !["", "local", "global"].contains(&request.token_locality.as_str()) {
        let text = format!(
            "Invalid Auth Method: TokenLocality {:?} is invalid; accepted: local, global",
            clip(&request.token_locality)
        );
        return Err(Failure::Refused(text));
    }
    // A negative TTL would be stored as zero below, and the method's tokens would never expire.
    if request.token_ttl_max.is_some_and(|ttl| ttl.0 < 0) {
        let text = "Invalid Auth Method: MaxTokenTTL must not be negative";
        return Err(Failure::Refused(text.to_owned()));
    }
    let config = serde_json::Value::Object(request.config.unwrap_or_default());
    check_stored("Config", &config).map_err(Failure::BadRequest)?;
    let config = config.to_string();
    check_config(&request.kind, &config)
        .map_err(|error| Failure::Refused(format!("Invalid Auth Method: {error}")))?;

    let method = Box::new(AuthMethodRow {
        name: name.clone(),
        kind: request.kind.into(),
        display_name: description(&request.display_name)?,
        description: description(&request.description)?,
        token_ttl_max: request
            .token_ttl_max
            .and_then(|ttl| ttl.positive())
            .unwrap_or(Duration::ZERO),
        locality: request.token_locality.into(),
        config: config.into(),
        created: Index::ZERO,
        modified: Index::ZERO,
    });

    call.api
        .cluster
        .propose(Command::Acl(AclCommand::AuthMethodPut { method, write }))
        .await?;

    // Read back for the indexes, which the state machine sets.
    let registry = call.api.cluster.registry();
    let row = registry
        .acl_auth_method(&name)
        .ok_or_else(|| Failure::deleted_meanwhile("auth method"))?;
    Ok(json(&shown_method(row), call.pretty()))
}

/// Validates the settings of the types that admit logins. No other server needs to be up for that.
fn check_config(kind: &str, config: &str) -> Result<(), String> {
    match kind {
        "jwt" => {
            let jwt = login::JwtMethod::read(config)?;
            jwt.check()?;
            jwt.jwks_url().as_ref().map_or(Ok(()), jwks::check)
        }
        "kubernetes" => Kubernetes::check_auth_method(config).map_err(|error| error.to_string()),
        _ => Ok(()),
    }
}

async fn remove_method(call: &Call<'_>) -> Result<Response, Failure> {
    let name = call.argument("Missing auth method name")?.into();
    call.api
        .cluster
        .propose(Command::Acl(AclCommand::AuthMethodDelete { name }))
        .await?;
    Ok(json(&true, call.pretty()))
}

async fn create_rule(call: &mut Call<'_>) -> Result<Response, Failure> {
    let request: BindingRule = call.acl_body("BindingRule").await?;
    if !request.id.is_empty() {
        return Err(Failure::BadRequest(
            "Cannot specify the ID when creating a new binding rule".to_owned(),
        ));
    }
    put_rule(
        call,
        uuid::Uuid::new_v4().to_string().into(),
        request,
        Write::Create,
    )
    .await
}

async fn change_rule(call: &mut Call<'_>) -> Result<Response, Failure> {
    let id: Text = call.argument("Missing binding rule ID")?.into();
    let request: BindingRule = call.acl_body("BindingRule").await?;
    if !request.id.is_empty() && *request.id != *id {
        return Err(Failure::BadRequest(
            "BindingRule ID in URL and payload do not match".to_owned(),
        ));
    }
    uuid("binding rule ID", &id)?;
    put_rule(call, id, request, Write::Update).await
}

/// Validates and stores a binding rule, and responds with the stored row.
async fn put_rule(
    call: &Call<'_>,
    id: Text,
    request: BindingRule,
    write: Write,
) -> Result<Response, Failure> {
    let rule = BindingRuleRow {
        id: id.clone(),
        description: description(&request.description)?,
        auth_method: request.auth_method.into(),
        selector: request.selector.into(),
        bind_type: request.bind_type.into(),
        bind_name: description(&request.bind_name)?,
        bind_variable: description(&request.bind_vars.unwrap_or_default().name)?,
        created: Index::ZERO,
        modified: Index::ZERO,
    };

    let method = call
        .api
        .cluster
        .registry()
        .acl_auth_method(&rule.auth_method)
        .cloned();
    login::check_rule(&rule, method.as_deref())
        .map_err(|error| Failure::Refused(format!("Invalid Binding Rule: {error}")))?;

    call.api
        .cluster
        .propose(Command::Acl(AclCommand::BindingRulePut {
            rule: Box::new(rule),
            write,
        }))
        .await?;

    let registry = call.api.cluster.registry();
    let row = registry
        .acl_binding_rule(&id)
        .ok_or_else(|| Failure::deleted_meanwhile("binding rule"))?;
    Ok(json(&shown_rule(row), call.pretty()))
}

async fn remove_rule(call: &Call<'_>) -> Result<Response, Failure> {
    let id: Text = call.argument("Missing binding rule ID")?.into();
    uuid("binding rule ID", &id)?;
    call.api
        .cluster
        .propose(Command::Acl(AclCommand::BindingRuleDelete { id }))
        .await?;
    Ok(json(&true, call.pretty()))
}
