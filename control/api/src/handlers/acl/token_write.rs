//! `/v1/acl/token…`: creates, updates, copies and deletes tokens.

use std::time::Duration;

use callboard_cluster::acl::{Secret, now, seed};
use callboard_proto::acl::rows::{ANONYMOUS, SecretHash, TokenRow};
use callboard_proto::api::acl::{HIDDEN, Link, PolicySources, TokenRequest};
use callboard_proto::duration::GoDuration;
use callboard_proto::rfc3339;
use callboard_proto::text::{Text, clip};
use callboard_registry::{AclCommand, Command, ConditionalWrite, Premise, Registry, Write};
use serde::Deserialize;

use super::input::{description, ids, sources, uuid};
use super::management::{check_token_deletion, check_token_update};
use super::show::shown;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, json};

/// The default minimum and maximum lifetime of a token.
const LIFETIME_LIMITS: (Duration, Duration) =
    (Duration::from_secs(60), Duration::from_secs(24 * 60 * 60));
/// The prefix of ids reserved for built-in tokens.
const RESERVED: &str = "00000000-0000-0000-0000-0000000000";

/// The given secret, or a new one.
fn secret(text: &str) -> Result<Secret, Failure> {
    if text.is_empty() {
        return Ok(Secret::new(&uuid::Uuid::new_v4().to_string()));
    }
    // The text is not repeated, because it may be a secret.
    uuid("Token SecretID", text).map_err(|_with_the_text| {
        Failure::Refused("Invalid Token SecretID: a UUID is expected".to_owned())
    })?;
    if text.starts_with(RESERVED) {
        Err(Failure::Refused(
            "Invalid Token SecretID: UUIDs with this beginning are reserved".to_owned(),
        ))
    } else {
        Ok(Secret::new(text))
    }
}

/// The expiration time of a new token.
fn expires(
    call: &Call<'_>,
    request: &TokenRequest,
    now: Duration,
) -> Result<Option<Duration>, Failure> {
    let ttl = request.expiration_ttl.and_then(|ttl| ttl.positive());
    // Go clients send the zero time for "not set".
    let time = request
        .expiration_time
        .as_deref()
        .filter(|text| !text.is_empty() && !text.starts_with("0001-01-01"));
    let ends = match (ttl, time) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => {
            let text = "Invalid Token: ExpirationTTL and ExpirationTime cannot both be set";
            return Err(Failure::BadRequest(text.to_owned()));
        }
        (Some(ttl), None) => now.saturating_add(ttl),
        (None, Some(text)) => rfc3339::parse_since_1970(text).map_err(|error| {
            let text = clip(text);
            Failure::BadRequest(format!(
                "Invalid Token: ExpirationTime {text:?} is not an RFC 3339 time: {error}"
            ))
        })?,
    };

    // An imported token keeps what is left of its lifetime, whatever the limits here.
    if call.imports() {
        return Ok(Some(ends));
    }
    check_lifetime(call, ends.saturating_sub(now))?;
    Ok(Some(ends))
}

fn check_lifetime(call: &Call<'_>, lifetime: Duration) -> Result<(), Failure> {
    let (min, max) = call
        .api
        .acl
        .settings()
        .expiration
        .unwrap_or(LIFETIME_LIMITS);
    let (comparison, limit) = if lifetime < min {
        ("less", min)
    } else if lifetime > max {
        ("more", max)
    } else {
        return Ok(());
    };

    Err(Failure::Refused(format!(
        "Invalid Token: it cannot end {comparison} than {} in the future",
        GoDuration::from(limit)
    )))
}

fn roles(registry: &Registry, links: &[Link]) -> Result<Vec<Text>, Failure> {
    let by_id = |id: &str| registry.acl_role(id).map(|role| &role.id);
    ids("role", links, by_id, |name| {
        registry.acl_role_named(name).map(|role| &role.id)
    })
}

fn split(request: &TokenRequest) -> PolicySources {
    PolicySources {
        policies: request.policies.clone(),
        services: request.service_identities.clone(),
        nodes: request.node_identities.clone(),
        templated: request.templated_policies.clone(),
    }
}

/// Creates a token. An import (`?import`) copies a token of another cluster, so it may keep that
/// token's auth method, and a secret that is no UUID.
pub(crate) async fn create(call: &mut Call<'_>) -> Result<Response, Failure> {
    let request: TokenRequest = call.acl_body("Token").await?;
    let registry = call.api.cluster.registry();
    if !request.accessor_id.is_empty() {
        uuid("Token AccessorID", &request.accessor_id)?;
        if request.accessor_id.starts_with(RESERVED) {
            let text = "Invalid Token AccessorID: UUIDs with this beginning are reserved";
            return Err(Failure::Refused(text.to_owned()));
        }
    }
    let auth_method = request.auth_method.as_deref().unwrap_or_default();
    if !auth_method.is_empty() && !call.imports() {
        let text = "Invalid Token: AuthMethod is set by a login only";
        return Err(Failure::BadRequest(text.to_owned()));
    }

    // Consul's legacy tokens and configured management tokens can have any text as their secret.
    let keeps_given_secret = call.imports() && !["", HIDDEN].contains(&request.secret_id.as_str());
    let secret = if keeps_given_secret {
        Secret::new(&request.secret_id)
    } else {
        secret(&request.secret_id)?
    };

    let started = now();
    let mut token = seed::token(&secret, "", sources(&registry, &split(&request))?, started);
    token.description = description(&request.description)?;
    token.roles = roles(&registry, &request.roles)?;
    token.local = request.local;
    token.auth_method = auth_method.into();
    token.expires = expires(call, &request, started)?;
    if !request.accessor_id.is_empty() {
        token.accessor = request.accessor_id.as_str().into();
    }
    put_new(call, token, &secret).await
}

/// Creates a token, and responds with its secret.
async fn put_new(call: &Call<'_>, token: TokenRow, secret: &Secret) -> Result<Response, Failure> {
    call.stay_for(Some(&token))?;
    store_new(call, seed::digested(token), secret).await
}

/// Writes a new token that has its hash, and responds with the stored row and its secret.
pub(super) async fn store_new(
    call: &Call<'_>,
    token: TokenRow,
    secret: &Secret,
) -> Result<Response, Failure> {
    let accessor = token.accessor.clone();
    let command = AclCommand::TokenPut {
        token: Box::new(token),
        write: Write::Create,
    };
    let command = call
        .api
        .acl
        .settings()
        .with_secret(&call.api.cluster, command, Some(secret));
    call.api.cluster.propose(Command::Acl(command)).await?;

    let registry = call.api.cluster.registry();
    let row = registry
        .acl_token(&accessor)
        .ok_or(callboard_cluster::acl::UnknownToken)?;
    Ok(json(&shown(&registry, row, secret.reveal()), call.pretty()))
}

/// Replaces the description and the permissions of a token, or copies it for a path with `/clone`.
pub(crate) async fn change(call: &mut Call<'_>) -> Result<Response, Failure> {
    if let Some(accessor) = call.rest.strip_suffix("/clone") {
        return copy(call, accessor).await;
    }
    let accessor: Text = call.argument("Missing token AccessorID")?.into();
    let request: TokenRequest = call.acl_body("Token").await?;
    if !request.accessor_id.is_empty() && *request.accessor_id != *accessor {
        let text = "Token Accessor ID in URL and payload do not match";
        return Err(Failure::BadRequest(text.to_owned()));
    }

    let registry = call.api.cluster.registry();
    // In a secondary, the request goes to the primary unless the token is known to be local.
    call.stay_for(registry.acl_token(&accessor).map(AsRef::as_ref))?;
    let known = registry
        .acl_token(&accessor)
        .ok_or(callboard_cluster::acl::UnknownToken)?;
    check_immutable_fields(&request, known)?;

    let token = TokenRow {
        description: description(&request.description)?,
        sources: sources(&registry, &split(&request))?,
        roles: roles(&registry, &request.roles)?,
        ..(**known).clone()
    };
    // The change must not take `global-management` from the last token that has it.
    check_token_update(&registry, &token)?;
    let command = AclCommand::TokenPut {
        token: Box::new(seed::digested(token)),
        write: Write::Update,
    };
    let premise = call.cas(|seen| Premise::Token(accessor.clone(), seen))?;
    call.propose_if(premise, ConditionalWrite::Acl(command), None)
        .await?;

    let registry = call.api.cluster.registry();
    let row = registry
        .acl_token(&accessor)
        .ok_or(callboard_cluster::acl::UnknownToken)?;
    let secret = call
        .api
        .acl
        .settings()
        .shown_secret(&registry, &call.access_in(&registry)?, row);
    Ok(json(&shown(&registry, row, secret), call.pretty()))
}

/// An update may repeat the secret and the expiration time, but not change them.
fn check_immutable_fields(request: &TokenRequest, known: &TokenRow) -> Result<(), Failure> {
    if !same_secret(&request.secret_id, &known.secret) {
        return Err(Failure::Refused(
            "Changing a token's SecretID is not permitted".to_owned(),
        ));
    }

    let time = request
        .expiration_time
        .as_deref()
        .filter(|text| !text.is_empty());
    if time.is_some_and(|text| rfc3339::parse_since_1970(text).ok() != known.expires) {
        return Err(Failure::Refused(
            "Changing a token's ExpirationTime is not permitted".to_owned(),
        ));
    }
    Ok(())
}

/// Whether the secret in an update is empty, hidden or unchanged.
fn same_secret(given: &str, known: &SecretHash) -> bool {
    given.is_empty() || given == HIDDEN || Secret::new(given).is(known)
}

/// The body of a copy request.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct CopyRequest {
    description: String,
}

/// Creates a token with a new secret, and the permissions and the expiration time of another.
async fn copy(call: &mut Call<'_>, accessor: &str) -> Result<Response, Failure> {
    // Clients send a whole token, of which only the description counts.
    call.refuses_unknown = false;
    let request = match call.body(BODY_MAX).await? {
        body if body.is_empty() => CopyRequest::default(),
        body => call.decode(&body).map_err(|error| {
            Failure::BadRequest(format!("Token decoding failed: {}", error.detail()))
        })?,
    };

    let registry = call.api.cluster.registry();
    let known = registry
        .acl_token(accessor)
        .ok_or(callboard_cluster::acl::UnknownToken)?;
    if !known.auth_method.is_empty() {
        return Err(Failure::Refused(
            "Cannot clone a token that was created by a login".to_owned(),
        ));
    }

    call.require(call.cas(|seen| Premise::Token(accessor.into(), seen))?)
        .await?;

    // An empty text asks for a newly generated secret.
    let secret = secret("")?;
    let text = if request.description.is_empty() {
        &*known.description
    } else {
        request.description.as_str()
    };
    let token = TokenRow {
        roles: known.roles.clone(),
        local: known.local,
        expires: known.expires,
        ..seed::token(&secret, &description(text)?, known.sources.clone(), now())
    };
    put_new(call, token, &secret).await
}

pub(crate) async fn remove(call: &Call<'_>) -> Result<Response, Failure> {
    let accessor: Text = call.argument("Missing token AccessorID")?.into();
    if &*accessor != ANONYMOUS {
        uuid("Token AccessorID", &accessor)?;
    }

    let registry = call.api.cluster.registry();
    if call
        .access_in(&registry)?
        .token()
        .is_some_and(|own| own.accessor == accessor)
    {
        let text = "Deletion of the request's authorization token is not permitted";
        return Err(Failure::Refused(text.to_owned()));
    }

    call.stay_for(registry.acl_token(&accessor).map(AsRef::as_ref))?;
    check_token_deletion(&registry, &accessor)?;
    let premise = call.cas(|seen| Premise::Token(accessor.clone(), seen))?;
    let command = AclCommand::TokensDelete {
        accessors: vec![accessor],
    };
    call.propose_if(premise, ConditionalWrite::Acl(command), None)
        .await?;
    Ok(json(&true, call.pretty()))
}
