//! Sends single requests to a server outside the catalog, such as a collector of spans or a CA.

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use callboard::http::{Dialer, PoolSettings, Tls, TlsOptions};
use callboard::internal::net::{Bounds, Pool, ReplayBody};
use http::header::{HOST, RETRY_AFTER};
use http::uri::PathAndQuery;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use tokio::time::timeout;

/// The maximum size of a response that is read.
const RESPONSE_MAX: usize = 64 * 1024;

/// A client for URLs of one scheme. Each request gets a new connection.
pub(crate) struct WebClient {
    pool: Pool<(), Full<Bytes>>,
    default_port: u16,
}

impl WebClient {
    /// It speaks HTTPS if it has `tls`.
    pub(crate) fn new(
        tls: Option<&TlsOptions>,
        connect_timeout: Duration,
    ) -> Result<WebClient, callboard::Error> {
        let (dialer, default_port) = match tls {
            Some(options) => (Dialer::Tls(Tls::new(options)?), 443),
            None => (Dialer::Tcp, 80),
        };
        let pool = Pool::new(
            PoolSettings::default()
                .dialer(dialer)
                .connect_timeout(connect_timeout),
        );
        Ok(WebClient { pool, default_port })
    }

    /// Sends a request with a whole URL. The response has its status even if its body cannot be
    /// read within `body_timeout`.
    pub(crate) async fn send(
        &self,
        request: Request<Bytes>,
        body_timeout: Duration,
    ) -> anyhow::Result<Response<anyhow::Result<Bytes>>> {
        let (mut head, body) = request.into_parts();
        let uri = std::mem::take(&mut head.uri);
        let host = uri.host().context("the URL has no host")?;
        let address = format!("{host}:{}", uri.port_u16().unwrap_or(self.default_port));
        let mut connection = self
            .pool
            .lease_fresh((), &address, None, Bounds::NONE)
            .await?;

        let authority = if uri.port().is_some() { &address } else { host };
        head.headers.insert(HOST, authority.parse()?);
        head.uri = uri
            .path_and_query()
            .map_or("/", PathAndQuery::as_str)
            .parse()?;
        let request = Request::from_parts(head, ReplayBody::new(Full::new(body)));
        let response = connection
            .send(request)
            .await
            .map_err(|error| error.cause)?;

        let (head, body) = response.into_parts();
        let body = match timeout(body_timeout, Limited::new(body, RESPONSE_MAX).collect()).await {
            Ok(Ok(body)) => Ok(body.to_bytes()),
            Ok(Err(error)) => Err(anyhow!(error)),
            Err(_elapsed) => Err(anyhow!("no whole response within {body_timeout:?}")),
        };
        Ok(Response::from_parts(head, body))
    }
}

/// Reads seconds or a date (RFC 9110 section 10.2.3).
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(text).ok()?;
    date.duration_since(SystemTime::now()).ok()
}
