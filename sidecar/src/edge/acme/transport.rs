//! Carries the requests of `instant-acme` to the CA.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use callboard::http::TlsOptions;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use parking_lot::Mutex;

use crate::config::AcmeConfig;
use crate::web_client::{WebClient, retry_after};

/// How long the CA may take for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Clones share one client.
#[derive(Clone)]
pub(super) struct Transport {
    client: Arc<WebClient>,
    /// The `Retry-After` of the last refusal, which the errors of `instant-acme` lack.
    asked_wait: Arc<Mutex<Option<Duration>>>,
}

impl Transport {
    pub(super) fn new(config: &AcmeConfig) -> Result<Transport, callboard::Error> {
        let tls = TlsOptions {
            ca_file: config.ca_file.clone(),
            ..TlsOptions::default()
        };
        Ok(Transport {
            client: Arc::new(WebClient::new(Some(&tls), REQUEST_TIMEOUT)?),
            asked_wait: Arc::default(),
        })
    }

    /// Returns the wait for which the CA has last asked with a refusal, and forgets it.
    pub(super) fn take_asked_wait(&self) -> Duration {
        self.asked_wait.lock().take().unwrap_or_default()
    }

    async fn send(&self, request: Request<BodyWrapper<Bytes>>) -> anyhow::Result<BytesResponse> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        let sending = self.client.send(request, REQUEST_TIMEOUT);
        let response = tokio::time::timeout(REQUEST_TIMEOUT, sending)
            .await
            .with_context(|| format!("no response within {REQUEST_TIMEOUT:?}"))??;

        let (head, body) = response.into_parts();
        *self.asked_wait.lock() = retry_after(&head.headers).filter(|_| !head.status.is_success());
        Ok(Response::from_parts(head, Full::new(body?)).into())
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
