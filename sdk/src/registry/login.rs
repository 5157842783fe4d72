//! Obtains the client's token from an auth method, in exchange for a bearer token such as that of a
//! pod.
//!
//! A login happens before the first request, when the file with the bearer token has changed, and
//! when the registry no longer knows the token. `transport` sends the requests.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, StatusCode};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;
use tracing::{info, warn};

use super::api_request::ApiResponse;
use crate::error::{Error, chain};
use crate::net::TokenFile;

/// The least time between two logins of a client without a token.
const RETRY: Duration = Duration::from_secs(1);
/// The same while the token still works.
const RENEWAL_RETRY: Duration = Duration::from_secs(10);

/// The login of one client.
pub(crate) struct Login {
    auth_method: String,
    bearer: TokenFile,
    granted: Mutex<Option<Granted>>,
    /// Held during a login.
    attempt: tokio::sync::Mutex<Attempt>,
}

#[derive(Clone)]
struct Granted {
    token: HeaderValue,
    bearer: Option<String>,
    at: Instant,
}

enum Attempt {
    None,
    /// With the refusal, if a server has responded.
    Failed(Instant, Result<ApiResponse, String>),
    LoggedOut,
}

#[derive(Deserialize)]
struct Token {
    #[serde(rename = "SecretID")]
    secret: String,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login")
            .field("auth_method", &self.auth_method)
            .finish_non_exhaustive()
    }
}

impl Login {
    pub(crate) fn new(auth_method: &str, bearer_token_file: &Path) -> Result<Self, Error> {
        Ok(Self {
            auth_method: auth_method.to_owned(),
            bearer: TokenFile::open(bearer_token_file).map_err(|reason| Error::Config {
                setting: "login",
                reason,
            })?,
            granted: Mutex::new(None),
            attempt: Attempt::None.into(),
        })
    }

    pub(super) fn token(&self) -> Option<HeaderValue> {
        self.granted
            .lock()
            .as_ref()
            .map(|granted| granted.token.clone())
    }

    /// Forgets a token that has expired or was deleted. Only the text tells that from a missing
    /// permission. A new token is kept, because it may not have reached every server.
    pub(super) fn observe(&self, response: &ApiResponse, sent: Option<&HeaderValue>) {
        if response.status == StatusCode::FORBIDDEN
            && String::from_utf8_lossy(&response.body).contains("ACL not found")
        {
            self.granted
                .lock()
                .take_if(|granted| Some(&granted.token) == sent && granted.at.elapsed() > RETRY);
        }
    }

    /// Logs in if that is due. `post` takes a path, a token and a body.
    pub(super) async fn renew<F>(
        &self,
        post: impl Fn(&'static str, HeaderValue, Bytes) -> F,
    ) -> Result<(), Error>
    where
        F: Future<Output = Result<ApiResponse, Error>>,
    {
        let mut attempt = match self.attempt.try_lock() {
            Ok(attempt) => attempt,
            Err(_) if self.token().is_some() => return Ok(()),
            Err(_) => self.attempt.lock().await,
        };
        let bearer = self.bearer.token();
        let former = self.granted.lock().clone();
        let doing = || format!("logging in with auth method {}", self.auth_method);
        match (&*attempt, &former) {
            (Attempt::LoggedOut, _) => return Err(Error::Closed),
            (_, Some(granted)) if granted.bearer == bearer => return Ok(()),
            (Attempt::Failed(at, _), Some(_)) if at.elapsed() < RENEWAL_RETRY => return Ok(()),
            (Attempt::Failed(at, failure), None) if at.elapsed() < RETRY => {
                let unreachable = |reason: String| Error::Unreachable {
                    doing: doing(),
                    server: "the registry".to_owned(),
                    source: reason.into(),
                };
                return failure
                    .clone()
                    .map_err(unreachable)?
                    .success(&doing())
                    .map(drop);
            }
            _ => {}
        }
        *attempt = Attempt::Failed(
            Instant::now(),
            Err("the last attempt was interrupted".to_owned()),
        );
        let body = json!({"AuthMethod": self.auth_method, "BearerToken": bearer}).to_string();
        let response = post("/v1/acl/login", HeaderValue::from_static(""), body.into()).await;
        let refusal = response
            .as_ref()
            .ok()
            .filter(|response| !response.status.is_success())
            .cloned();
        match response.and_then(|response| token_of(response, &doing())) {
            Ok(token) => {
                *self.granted.lock() = Some(Granted {
                    token,
                    bearer,
                    at: Instant::now(),
                })
            }
            Err(error) => {
                *attempt = Attempt::Failed(Instant::now(), refusal.ok_or_else(|| chain(&error)));
                if former.is_none() {
                    return Err(error);
                }
                warn!(
                    error = chain(&error),
                    "could not renew the login; keeping the previous token"
                );
                return Ok(());
            }
        }
        *attempt = Attempt::None;
        info!(auth_method = self.auth_method, "logged in");
        log_out(former, post).await;
        Ok(())
    }

    /// Logs out for good.
    pub(super) async fn end<F>(&self, post: impl Fn(&'static str, HeaderValue, Bytes) -> F)
    where
        F: Future<Output = Result<ApiResponse, Error>>,
    {
        *self.attempt.lock().await = Attempt::LoggedOut;
        let granted = self.granted.lock().take();
        log_out(granted, post).await;
    }
}

fn token_of(response: ApiResponse, doing: &str) -> Result<HeaderValue, Error> {
    let unusable = |source| Error::Answer {
        doing: doing.to_owned(),
        source,
    };
    let token: Token = serde_json::from_slice(&response.success(doing)?.body)
        .map_err(|error| unusable(error.into()))?;
    let mut token = HeaderValue::try_from(token.secret).map_err(|error| unusable(error.into()))?;
    token.set_sensitive(true);
    Ok(token)
}

async fn log_out<F>(granted: Option<Granted>, post: impl Fn(&'static str, HeaderValue, Bytes) -> F)
where
    F: Future<Output = Result<ApiResponse, Error>>,
{
    let Some(granted) = granted else { return };
    let response = post("/v1/acl/logout", granted.token, Bytes::new()).await;
    if let Err(error) = response.and_then(|response| response.success("logging out")) {
        warn!(
            error = chain(&error),
            "could not log out; the token may stay valid until it expires"
        );
    }
}
