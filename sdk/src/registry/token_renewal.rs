//! Keeps the token of a [`Transport`] current: logs in and out, and notices a replaced token.
//!
//! The token comes from the settings, from a file that may change, or from `login`.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode};
use tokio::time::Instant;

use super::api_request::ApiResponse;
use super::transport::Transport;
use crate::error::Error;

/// The time limit of a login or a logout.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a pause looks for another token.
const TOKEN_POLL: Duration = Duration::from_secs(1);

impl Transport {
    /// Returns the token of the next request.
    pub(crate) fn token(&self) -> Option<HeaderValue> {
        self.requester.token()
    }

    /// Pauses after a failure or a refusal. Another token ends the pause, because it may be
    /// accepted.
    pub(crate) async fn pause_until(&self, end: Instant) {
        if Instant::now() < end {
            // The caller goes on in the same way, whether the time is over or the token is new.
            _ = Box::pin(tokio::time::timeout_at(end, self.token_replaced())).await;
        }
    }

    /// Completes when the token differs from the present one.
    async fn token_replaced(&self) {
        let token = self.token();
        while self.token() == token {
            tokio::time::sleep(TOKEN_POLL).await;
        }
    }

    /// Forgets the token of a login if the response says that the registry does not know it.
    pub(super) fn forget_rejected_login(&self, response: &ApiResponse, sent: Option<&HeaderValue>) {
        if let Some(login) = &self.requester.login {
            login.forget_if_rejected(response, sent);
        }
    }

    /// Returns whether a request was refused whose token has been replaced or forgotten since, as
    /// may happen while it waits.
    pub(super) fn is_refused_for_old_token(
        &self,
        response: &ApiResponse,
        sent: Option<&HeaderValue>,
    ) -> bool {
        response.status == StatusCode::FORBIDDEN && self.token().as_ref() != sent
    }

    /// Logs in if that is due. Fails only if the client is left without a token.
    pub(super) async fn log_in(&self) -> Result<(), Error> {
        let Some(login) = &self.requester.login else {
            return Ok(());
        };
        Box::pin(login.renew(|target, token, body| self.post(target, token, body))).await
    }

    /// Deletes the token of a login.
    pub(crate) async fn log_out(&self) {
        if let Some(login) = &self.requester.login {
            login
                .end(|target, token, body| self.post(target, token, body))
                .await;
        }
    }

    /// Sends the request of a login or a logout.
    async fn post(
        &self,
        target: &str,
        token: HeaderValue,
        body: Bytes,
    ) -> Result<ApiResponse, Error> {
        self.send_as(&token, &Method::POST, target, &body, LOGIN_TIMEOUT)
            .await
    }
}
