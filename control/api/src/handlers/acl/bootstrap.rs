//! `/v1/acl/bootstrap` and `/v1/agent/token/`: the first management token, and the tokens of this
//! node.

use callboard_cluster::acl::{Secret, TokenUse, UnknownToken, now, seed};
use callboard_proto::Index;
use callboard_proto::acl::Level;
use callboard_proto::acl::rows::MANAGEMENT;
use callboard_proto::api::acl::{AgentTokenRequest, BootstrapRequest, Token};
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::text::clip;
use callboard_registry::{AclCommand, Command};
use tracing::warn;

use super::input::uuid;
use super::show::shown;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{self, Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Mark, Right, Route, put};

pub(crate) const ROUTES: &[Route] = &[
    put(
        "/v1/acl/bootstrap",
        "Create the first management token",
        |call| Box::pin(bootstrap(call)),
    )
    .accepts(maybe::<BootstrapRequest>())
    .returns(schema_of::<Token>())
    .marked(Mark::AccessControl)
    .marked(Mark::Referring),
    put(
        "/v1/agent/token/{use}",
        "Replace a token that this node uses",
        |call| Box::pin(agent_token(call)),
    )
    .accepts(schema_of::<AgentTokenRequest>())
    .of_agent()
    .marked(Mark::AccessControl)
    .needs(Right::Agent(Level::Write)),
];

/// Creates the first management token. The state machine refuses a second bootstrap, unless an
/// operator has allowed it by writing the reset file into the data directory.
async fn bootstrap(call: &mut Call<'_>) -> Result<Response, Failure> {
    let body = call.body(BODY_MAX).await?;
    if call.api.replication.is_secondary() {
        return Err(Failure::Refused(format!(
            "ACL support disabled: bootstrap the primary datacenter, {}",
            call.api.links.primary()
        )));
    }
    let request: BootstrapRequest = if body.is_empty() {
        BootstrapRequest::default()
    } else {
        from_slice(&body, Unknown::Refuse)?
    };
    let secret = bootstrap_secret(&request)?;
    let reset = reset_index(call);

    seed_if_missing(call).await?;
    let token = seed::management(&secret, "Bootstrap Token (Global Management)", now());
    let accessor = token.accessor.clone();
    let command = AclCommand::Bootstrap {
        token: Box::new(token),
        reset,
    };
    let command = call
        .api
        .acl
        .settings()
        .with_secret(&call.api.cluster, command, Some(&secret));
    call.api.cluster.propose(Command::Acl(command)).await?;

    if let (Some(_), Some(path)) = (reset, &call.api.acl.settings().reset_file)
        && let Err(error) = std::fs::remove_file(path)
    {
        // Harmless: the file allows only one reset.
        warn!(
            error = &error as &dyn std::error::Error,
            "could not delete the ACL bootstrap reset file; it has no further effect"
        );
    }

    let registry = call.api.cluster.registry();
    let row = registry.acl_token(&accessor).ok_or(UnknownToken)?;
    let token = shown(&registry, row, secret.reveal());
    // Unlike other responses with a token, this one repeats the secret as `ID`.
    Ok(json(
        &Token {
            id: secret.reveal().to_string(),
            ..token
        },
        call.pretty(),
    ))
}

/// The secret that the request chooses, or a new one.
fn bootstrap_secret(request: &BootstrapRequest) -> Result<Secret, Failure> {
    let given = request.bootstrap_secret.as_str();
    if given.is_empty() {
        return Ok(Secret::new(&uuid::Uuid::new_v4().to_string()));
    }

    // The cause would repeat the text, which may be a secret.
    uuid("BootstrapSecret", given).map_err(|_with_the_text| {
        Failure::BadRequest("Invalid BootstrapSecret: a UUID is expected".to_owned())
    })?;
    Ok(Secret::new(given))
}

/// Writes the built-in rows if a leader that has just been elected has not done so yet. The
/// management token needs their policy.
async fn seed_if_missing(call: &Call<'_>) -> Result<(), Failure> {
    let cluster = &call.api.cluster;
    if cluster.registry().acl_policy(MANAGEMENT).is_some() {
        return Ok(());
    }

    let settings = call.api.acl.settings();
    let management = settings.initial_management.as_ref();
    let seed = settings.with_secret(cluster, seed::command(management, now()), management);
    cluster.propose(Command::Acl(seed)).await?;
    Ok(())
}

/// The reset index that an operator wrote into the data directory to allow another bootstrap.
fn reset_index(call: &Call<'_>) -> Option<Index> {
    let path = call.api.acl.settings().reset_file.as_ref()?;
    let text = match std::fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
        Err(error) => {
            warn!(
                error = &error as &dyn std::error::Error,
                ?path,
                "could not read the ACL bootstrap reset file; bootstrap not allowed"
            );
            return None;
        }
    };

    let index = text.trim().parse().ok();
    if index.is_none() {
        warn!(
            ?path,
            "the ACL bootstrap reset file contains no number; bootstrap not allowed"
        );
    }
    index
}

async fn agent_token(call: &mut Call<'_>) -> Result<Response, Failure> {
    let token_use = TokenUse::from_name(call.rest);
    let token_use = token_use
        .ok_or_else(|| Failure::NotFound(format!("Token {:?} is unknown", clip(call.rest))))?;
    let body = call.body(BODY_MAX).await?;
    let request: AgentTokenRequest = call.decode(&body)?;

    call.api
        .acl
        .set_token(token_use, &request.token)
        .map_err(|error| {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not store an agent token"
            );
            Failure::Refused(
                "the token is in use until this node stops, but could not be stored in the data \
                 directory"
                    .to_owned(),
            )
        })?;
    Ok(reply::empty())
}
