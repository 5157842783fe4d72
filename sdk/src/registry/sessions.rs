//! Requests to `/v1/session/…`.

use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::query::{ReadOptions, escape};
use callboard_proto::api::session::{Session, SessionCreated, SessionRequest};
use http::{Method, StatusCode};

use super::api::{Api, decode, encode};
use super::api_request::Idempotency;
use crate::error::Error;

impl Api {
    pub(crate) async fn session_create(&self, request: &SessionRequest) -> Result<String, Error> {
        let body = encode("creating a session", request)?;
        let target = self.target("/v1/session/create", &ReadOptions::default());
        let (doing, response) = self
            .call(&Method::PUT, &target, body, Idempotency::Unsafe)
            .await?;
        decode::<SessionCreated>(&doing, &response.body).map(|created| created.id)
    }

    pub(crate) async fn session_destroy(&self, id: &str) -> Result<(), Error> {
        let target = self.target(
            &format!("/v1/session/destroy/{}", escape(id)),
            &ReadOptions::default(),
        );
        self.put(&target, Bytes::new()).await
    }

    /// Renews a session, and sets the presence that it depends on; none when it has ended.
    /// `timeout` applies to each server.
    pub(crate) async fn session_renew(
        &self,
        id: &str,
        presence: Option<u64>,
        timeout: Duration,
    ) -> Result<Option<Session>, Error> {
        let mut path = format!("/v1/session/renew/{}", escape(id));
        if let Some(presence) = presence {
            // Behind a proxy, the registry could not tell the hosts apart that lose their
            // connections together.
            let address = self.transport.local_address().await;
            let address = address.map(|ip| ip.to_string()).unwrap_or_default();
            path = format!("{path}?presence={presence}&address={address}");
        }
        let target = self.target(&path, &ReadOptions::default());

        let no_body = Bytes::new();
        let response = self
            .transport
            .send(&Method::PUT, &target, &no_body, Idempotency::Safe, timeout)
            .await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }

        // The API returns the session as a list of one.
        let doing = "renewing a session";
        let response = response.success(doing)?;
        let sessions: Vec<Session> = decode(doing, &response.body)?;
        Ok(sessions.into_iter().next())
    }
}
