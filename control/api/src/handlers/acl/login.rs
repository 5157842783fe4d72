//! `/v1/acl/login` and `/v1/acl/logout`: tokens that are created and deleted by a login.

use std::time::Duration;

use callboard_cluster::acl::{Secret, login, now};
use callboard_common::kubernetes::Kubernetes;
use callboard_proto::api::acl::{LoginRequest, Token};
use callboard_proto::text::clip;
use callboard_registry::{AclCommand, Command};
use tokio::sync::Semaphore;

use super::token_write::store_new;
use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Bridged, Mark, Route, post};

/// The token reviews that run at a time. A login needs no token, so this keeps callers from
/// flooding the API server of Kubernetes.
static REVIEWS: Semaphore = Semaphore::const_new(8);
/// How long a login waits for its turn.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) const ROUTES: &[Route] = &[
    post(
        "/v1/acl/login",
        "Log in: exchange a JWT for a token",
        |call| Box::pin(log_in(call)),
    )
    .bridged(Bridged::Copied)
    .accepts(schema_of::<LoginRequest>())
    .marked(Mark::Registers)
    .returns(schema_of::<Token>())
    .marked(Mark::AccessControl)
    .marked(Mark::Referring),
    post(
        "/v1/acl/logout",
        "Log out: delete the token that a login created",
        |call| Box::pin(log_out(call)),
    )
    .bridged(Bridged::Copied)
    .returns(schema_of::<bool>())
    .marked(Mark::AccessControl)
    .marked(Mark::Referring),
];

/// Exchanges the proof of an identity for a token with the permissions that binding rules give it.
async fn log_in(call: &mut Call<'_>) -> Result<Response, Failure> {
    let request: LoginRequest = call.acl_body("Login").await?;
    let method = call
        .api
        .cluster
        .registry()
        .acl_auth_method(&request.auth_method)
        .cloned()
        .ok_or_else(|| {
            Failure::Forbidden(format!(
                "ACL not found: auth method {:?} not found",
                clip(&request.auth_method)
            ))
        })?;

    let claims = match &*method.kind {
        "kubernetes" => review(&method.config, &request.bearer_token).await?,
        "jwt" => {
            let jwt = login::JwtMethod::read(&method.config).map_err(Failure::Refused)?;
            // A token from a file often ends with a line break.
            let token = request.bearer_token.trim();
            call.api.key_sets.verify(&jwt, token).await?
        }
        other => {
            return Err(Failure::Refused(format!(
                "auth method type {other} is not supported for logins; accepted: jwt, kubernetes"
            )));
        }
    };

    let secret = Secret::new(&uuid::Uuid::new_v4().to_string());
    let token = login::token(
        &call.api.cluster.registry(),
        call.api.acl.settings(),
        &method,
        &request,
        &claims,
        &secret,
        now(),
    )?;

    // In a secondary datacenter, only a local token can be created. A global one would have to be
    // written in the primary, which does not have this auth method.
    call.stay_for(Some(&token)).map_err(|_not_primary| {
        Failure::Refused(
            "TokenLocality global needs an auth method of the primary datacenter".to_owned(),
        )
    })?;
    store_new(call, token, &secret).await
}

/// Has Kubernetes verify a token.
async fn review(config: &str, token: &str) -> Result<login::Claims, Failure> {
    if token.trim().is_empty() || token.len() > login::PROOF_MAX {
        return Err(invalid_account("it is empty or too long"));
    }

    let busy =
        |_| Failure::Refused("too many logins are waiting for Kubernetes; try again".to_owned());
    let _permit = tokio::time::timeout(QUEUE_TIMEOUT, REVIEWS.acquire())
        .await
        .map_err(busy)?;
    let account = async { Kubernetes::of_auth_method(config)?.review(token).await }.await;
    match account.map_err(|error| Failure::Refused(error.to_string()))? {
        Ok(account) => Ok(account.into()),
        Err(reason) => Err(invalid_account(&reason)),
    }
}

fn invalid_account(reason: &str) -> Failure {
    let text = format!("BearerToken is not a valid token of a service account: {reason}");
    login::LoginError::Refused(text).into()
}

impl From<login::LoginError> for Failure {
    fn from(error: login::LoginError) -> Failure {
        match error {
            login::LoginError::Refused(_)
            | login::LoginError::UnknownKey
            | login::LoginError::NoRule
            | login::LoginError::InvalidRule { .. } => Failure::Forbidden(error.to_string()),
            login::LoginError::Unsupported(_) | login::LoginError::Settings(_) => {
                Failure::Refused(error.to_string())
            }
        }
    }
}

async fn log_out(call: &Call<'_>) -> Result<Response, Failure> {
    let access = call.access()?;
    call.stay_for(access.token().map(AsRef::as_ref))?;
    let accessor = match access.token() {
        Some(token) if call.token.is_some() && !token.auth_method.is_empty() => {
            token.accessor.clone()
        }
        _ => {
            return Err(Failure::Forbidden(
                "Permission denied: this token was not created by a login".to_owned(),
            ));
        }
    };
    let command = AclCommand::TokensDelete {
        accessors: vec![accessor],
    };
    call.api.cluster.propose(Command::Acl(command)).await?;
    Ok(json(&true, call.pretty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_login_is_refused_while_all_reviews_hang() {
        let _hanging = Vec::from_iter(std::iter::from_fn(|| REVIEWS.try_acquire().ok()));
        let result = tokio::time::timeout(2 * QUEUE_TIMEOUT, review("{}", "token"))
            .await
            .unwrap();
        assert!(result.unwrap_err().to_string().contains("too many logins"));
    }
}
