//! Carries the requests of `instant-acme` to the CA.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use callboard::http::{Tls, TlsOptions};
use callboard::internal::net::WebClient;
use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use parking_lot::Mutex;

use crate::config::AcmeConfig;
use crate::retry_after::retry_after;

/// How long the CA may take for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The part of that in which its addresses are tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// The size of a response, in bytes.
const RESPONSE_MAX: usize = 64 * 1024;

/// For one request at a time. Clones share what they have noted.
#[derive(Clone)]
pub(super) struct Transport {
    client: WebClient,
    last_error: Arc<Mutex<Option<ErrorResponse>>>,
}

/// What the errors of `instant-acme` do not tell about a response with an error status.
pub(super) struct ErrorResponse {
    pub(super) status: StatusCode,
    pub(super) retry_after: Duration,
    /// The page at which the operator can do what the CA asks (RFC 8555 section 7.3.3).
    pub(super) instance: Option<String>,
}

pub(super) fn client_for(config: &AcmeConfig) -> Result<WebClient, callboard::Error> {
    let tls = Tls::new(&TlsOptions {
        ca_file: config.ca_file.clone(),
        ..TlsOptions::default()
    })?;
    Ok(WebClient::new(Some(tls), CONNECT_TIMEOUT))
}

impl Transport {
    pub(super) fn new(client: WebClient) -> Transport {
        Transport {
            client,
            last_error: Arc::default(),
        }
    }

    /// Returns the last response if it was an error, and forgets it.
    pub(super) fn take_error(&self) -> Option<ErrorResponse> {
        self.last_error.lock().take()
    }

    async fn send(&self, request: Request<BodyWrapper<Bytes>>) -> anyhow::Result<BytesResponse> {
        *self.last_error.lock() = None;
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        let sending = self.client.send(request, RESPONSE_MAX, REQUEST_TIMEOUT);
        let response = tokio::time::timeout(REQUEST_TIMEOUT, sending)
            .await
            .with_context(|| format!("no response within {REQUEST_TIMEOUT:?}"))?;

        let (head, body) = response.map_err(anyhow::Error::from_boxed)?.into_parts();
        let body = body.map_err(anyhow::Error::from_boxed)?;
        if !head.status.is_success() {
            // The page of a proxy is no JSON, and then only the status counts.
            let problem: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            *self.last_error.lock() = Some(ErrorResponse {
                status: head.status,
                retry_after: retry_after(&head.headers).unwrap_or_default(),
                instance: problem["instance"].as_str().map(str::to_owned),
            });
        }
        Ok(Response::from_parts(head, Full::new(body)).into())
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let transport = self.clone();
        Box::pin(async move {
            let sent = transport.send(request).await;
            sent.map_err(|error| instant_acme::Error::Other(format!("{error:#}").into()))
        })
    }
}
