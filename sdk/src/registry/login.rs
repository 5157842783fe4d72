//! Obtains the client's token from an auth method, in exchange for a bearer token such as that of a
//! pod.
//!
//! A login happens before the first request, when the file with the bearer token has changed, and
//! when the registry does not know the token any more. `token_renewal` sends the requests.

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
use crate::error::{Cause, Error, chain};
use crate::net::TokenFile;

/// The least time between two logins of a client without a token.
const RETRY: Duration = Duration::from_secs(1);
/// The same while the token still works.
const RETRY_WITH_TOKEN: Duration = Duration::from_secs(10);

/// The login of one client.
pub(crate) struct Login {
    auth_method: String,
    bearer: TokenFile,
    grant: Mutex<Option<Grant>>,
    /// Held during a login.
    attempt: tokio::sync::Mutex<Attempt>,
}

/// The result of a successful login.
#[derive(Clone)]
struct Grant {
    token: HeaderValue,
    /// The bearer token that was exchanged for it.
    bearer: Option<String>,
    at: Instant,
}

/// What the last login or logout means for the next login.
enum Attempt {
    None,
    Failed(Instant, LoginFailure),
    LoggedOut,
}

/// Why a login failed. Kept instead of the [`Error`], which cannot be cloned.
enum LoginFailure {
    /// A server responded with a status other than 2xx.
    Refused(ApiResponse),
    /// The future of the login was dropped.
    Interrupted,
    /// The text of any other error.
    Other(String),
}

impl LoginFailure {
    /// Returns the failure once more, for a request that comes too early for another login.
    fn repeat(&self, doing: String) -> Result<(), Error> {
        let reason = match self {
            Self::Refused(response) => return response.clone().success(&doing).map(drop),
            Self::Interrupted => "the last attempt was interrupted",
            Self::Other(text) => text,
        };
        Err(Error::Unreachable {
            doing,
            server: "the registry".to_owned(),
            source: reason.into(),
        })
    }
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
            grant: Mutex::new(None),
            attempt: Attempt::None.into(),
        })
    }

    pub(super) fn token(&self) -> Option<HeaderValue> {
        self.grant.lock().as_ref().map(|grant| grant.token.clone())
    }

    /// Forgets the token that was sent, if the response says that it has expired or was deleted.
    pub(super) fn forget_if_rejected(&self, response: &ApiResponse, sent: Option<&HeaderValue>) {
        // Only the text tells an unknown token from a missing permission.
        let is_unknown = response.status == StatusCode::FORBIDDEN
            && String::from_utf8_lossy(&response.body).contains("ACL not found");
        if !is_unknown {
            return;
        }

        // A new token is kept, because it may not have reached every server.
        self.grant
            .lock()
            .take_if(|grant| Some(&grant.token) == sent && grant.at.elapsed() > RETRY);
    }

    /// Makes sure that the client has an ACL token, before a request to the registry. The token
    /// comes from a login with a bearer token, such as that of a Kubernetes pod. Logs in if there
    /// is no ACL token yet, or if the bearer token has changed.
    ///
    /// Every request comes here, so a failed login is followed by a pause. If the client still has
    /// an ACL token, requests keep using it, and the pause is [`RETRY_WITH_TOKEN`]. Without one,
    /// the pause is [`RETRY`], and requests get the error of that login meanwhile.
    ///
    /// Fails if the client is left without a token, or has logged out. `post` sends a POST request,
    /// given its path, its ACL token and its body.
    pub(super) async fn renew<F>(
        &self,
        post: impl Fn(&'static str, HeaderValue, Bytes) -> F,
    ) -> Result<(), Error>
    where
        F: Future<Output = Result<ApiResponse, Error>>,
    {
        // One login runs at a time. Meanwhile a request uses the old token, or waits if there is
        // none.
        let mut attempt = match self.attempt.try_lock() {
            Ok(attempt) => attempt,
            Err(_locked) if self.token().is_some() => return Ok(()),
            Err(_locked) => self.attempt.lock().await,
        };

        // Return unless a login is due.
        let bearer = self.bearer.token();
        let previous = self.grant.lock().clone();
        match (&*attempt, &previous) {
            (Attempt::LoggedOut, _) => return Err(Error::Closed),
            (_, Some(grant)) if grant.bearer == bearer => return Ok(()),
            (Attempt::Failed(at, _), Some(_)) if at.elapsed() < RETRY_WITH_TOKEN => return Ok(()),
            (Attempt::Failed(at, failure), None) if at.elapsed() < RETRY => {
                return failure.repeat(self.doing());
            }
            _ => {}
        }

        // Record a failure in advance, so that the pause between logins also applies if this future
        // is cancelled during the request.
        *attempt = Attempt::Failed(Instant::now(), LoginFailure::Interrupted);
        let body = json!({"AuthMethod": self.auth_method, "BearerToken": bearer}).to_string();
        let no_acl_token = HeaderValue::from_static("");
        let response = post("/v1/acl/login", no_acl_token, body.into()).await;

        let token = match self.token_or_record_failure(response, &mut attempt) {
            Ok(token) => token,
            Err(error) if previous.is_none() => return Err(error),
            Err(error) => {
                warn!(
                    error = chain(&error),
                    "could not renew the login; keeping the previous token"
                );
                return Ok(());
            }
        };

        *self.grant.lock() = Some(Grant {
            token,
            bearer,
            at: Instant::now(),
        });
        *attempt = Attempt::None;
        info!(auth_method = self.auth_method, "logged in");

        // Log the replaced token out, because it would otherwise stay valid until it expires.
        log_out(previous, post).await;
        Ok(())
    }

    /// Returns the ACL token from the response to a login. Without one, stores the time and the
    /// reason in `attempt`, so that requests before the next login can get the same error.
    fn token_or_record_failure(
        &self,
        response: Result<ApiResponse, Error>,
        attempt: &mut Attempt,
    ) -> Result<HeaderValue, Error> {
        let refusal = match &response {
            Ok(response) if !response.status.is_success() => Some(response.clone()),
            _ => None,
        };
        let token = response.and_then(|response| token_of(response, &self.doing()));

        if let Err(error) = &token {
            let failure = match refusal {
                Some(response) => LoginFailure::Refused(response),
                None => LoginFailure::Other(chain(error)),
            };
            *attempt = Attempt::Failed(Instant::now(), failure);
        }
        token
    }

    /// Describes the login for an error.
    fn doing(&self) -> String {
        format!("logging in with auth method {}", self.auth_method)
    }

    /// Logs out for good.
    pub(super) async fn end<F>(&self, post: impl Fn(&'static str, HeaderValue, Bytes) -> F)
    where
        F: Future<Output = Result<ApiResponse, Error>>,
    {
        *self.attempt.lock().await = Attempt::LoggedOut;
        let grant = self.grant.lock().take();
        log_out(grant, post).await;
    }
}

/// Returns the token in the response to a login, as a header value that is never logged.
fn token_of(response: ApiResponse, doing: &str) -> Result<HeaderValue, Error> {
    let body = response.success(doing)?.body;
    let Token { secret } = serde_json::from_slice(&body).map_err(|error| unusable(doing, error))?;

    let mut token =
        HeaderValue::from_bytes(secret.as_bytes()).map_err(|error| unusable(doing, error))?;
    token.set_sensitive(true);
    Ok(token)
}

fn unusable(doing: &str, source: impl Into<Cause>) -> Error {
    Error::Answer {
        doing: doing.to_owned(),
        source: source.into(),
    }
}

/// Deletes the token of a grant, if there is one. A failure is only logged.
async fn log_out<F>(grant: Option<Grant>, post: impl Fn(&'static str, HeaderValue, Bytes) -> F)
where
    F: Future<Output = Result<ApiResponse, Error>>,
{
    let Some(grant) = grant else { return };

    let response = post("/v1/acl/logout", grant.token, Bytes::new()).await;
    if let Err(error) = response.and_then(|response| response.success("logging out")) {
        warn!(
            error = chain(&error),
            "could not log out; the token may stay valid until it expires"
        );
    }
}
