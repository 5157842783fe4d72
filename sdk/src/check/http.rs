//! Probe: an HTTP request. 2xx passes, 429 is a warning, anything else is critical.
//!
//! Connections are never reused, because opening one is part of the check. `redirect` decides where
//! redirects lead.

use ::http::header::{ACCEPT, AUTHORIZATION, CONNECTION, HOST, LOCATION};
use ::http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header,
};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use callboard_proto::definition::HttpProbe;
use callboard_proto::{CheckStatus, conceal};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::ext::ReasonPhrase;
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout_at};

use super::dial::{Io, Network, open};
use super::error::{ProbeError, describe};
use super::http2::drive;
use super::redirect;
use super::redirect::REDIRECTS_MAX;
use super::response::{ProbeResponse, USER_AGENT};
use super::tls::Alpn;

/// Maximum size of the response headers, in bytes.
const HEAD_MAX: usize = 1024 * 1024;
/// Maximum number of response headers.
const HEADERS_MAX: usize = 4096;

/// Sends the request of a check, follows its redirects, and grades the last response.
pub(crate) async fn run(
    network: &Network,
    probe: &HttpProbe,
    output_max: usize,
    deadline: Instant,
) -> Result<ProbeResponse, ProbeError> {
    // Every token that reads the service reads the output.
    let target = format!("HTTP {} {}", probe.method, conceal::url(&probe.url));
    let with_target = |error: ProbeError| error.during(format_args!("{target}"));

    let mut hop = Hop::from_definition(probe).map_err(with_target)?;
    for _ in 0..=REDIRECTS_MAX {
        let response = hop.send(network, probe, output_max, deadline).await;
        match response.map_err(with_target)? {
            HopResponse::Final { status, line, body } => {
                let output = format!("{target}: {line} Output: {body}");
                return Ok(ProbeResponse::new(grade(status), output));
            }
            HopResponse::Redirect { status, location } => {
                hop = hop.follow(status, &location).map_err(with_target)?;
            }
        }
    }

    Err(with_target(ProbeError::new(format!(
        "stopped after {REDIRECTS_MAX} redirects"
    ))))
}

fn grade(status: StatusCode) -> CheckStatus {
    match status {
        StatusCode::TOO_MANY_REQUESTS => CheckStatus::Warning,
        status if status.is_success() => CheckStatus::Passing,
        _ => CheckStatus::Critical,
    }
}

/// One request in a chain of redirects.
struct Hop {
    uri: Uri,
    method: Method,
    headers: HeaderMap,
    body: Bytes,
}

enum HopResponse {
    /// The response that decides the check, with its status line and the beginning of its body.
    Final {
        status: StatusCode,
        line: String,
        body: String,
    },
    /// A redirect that the check follows.
    Redirect {
        status: StatusCode,
        location: String,
    },
}

impl Hop {
    /// Builds the first request of an HTTP health check from the check's definition. Each redirect
    /// then derives a further `Hop` from it.
    fn from_definition(probe: &HttpProbe) -> Result<Hop, ProbeError> {
        // This parser also accepts characters such as spaces, and percent-encodes them.
        let uri = redirect::parse(&probe.url)
            .map_err(|error| ProbeError::new(format!("not a URL: {error}")))?;
        let method = Method::from_bytes(probe.method.as_bytes())
            .map_err(|error| ProbeError::new(error.to_string()))?;

        let mut headers = HeaderMap::new();
        for (name, value) in &probe.header {
            match (
                HeaderName::try_from(&**name),
                HeaderValue::from_bytes(value.as_bytes()),
            ) {
                (Ok(name), Ok(value)) => headers.append(name, value),
                _ => return Err(ProbeError::new(format!("not a header: {name:?}"))),
            };
        }

        // The following headers are defaults, which the definition can override. Only
        // `Connection: close` is forced, because a check never reuses its connection.
        headers
            .entry(header::USER_AGENT)
            .or_insert(HeaderValue::from_static(USER_AGENT));
        headers
            .entry(ACCEPT)
            .or_insert(HeaderValue::from_static("text/plain, text/*, */*"));
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        // A URL can carry credentials, as in `http://user:password@host/`.
        if let Some(credentials) = basic_auth(&uri) {
            headers.entry(AUTHORIZATION).or_insert(credentials);
        }

        Ok(Hop {
            uri,
            method,
            headers,
            body: Bytes::copy_from_slice(probe.body.as_bytes()),
        })
    }

    /// Sends this request of an HTTP health check on a new connection. Returns either a redirect to
    /// follow, or the final response with at most `output_max` bytes of its body, which become the
    /// output of the check.
    async fn send(
        &self,
        network: &Network,
        probe: &HttpProbe,
        output_max: usize,
        deadline: Instant,
    ) -> Result<HopResponse, ProbeError> {
        let host = self
            .uri
            .host()
            .ok_or_else(|| ProbeError::new("the URL has no host"))?;
        let (tls, default_port) = match self.uri.scheme_str() {
            Some("http") => (None, 80),
            Some("https") => (Some(&probe.tls), 443),
            _ => return Err(ProbeError::new("the URL is neither http nor https")),
        };
        let address = format!("{host}:{}", self.uri.port_u16().unwrap_or(default_port));

        let stream = open(network, &address, tls, Alpn::Http1, deadline).await?;
        let (mut sender, connection) = handshake(stream).await?;
        let request = self.request(host)?;

        // hyper receives data only while `drive` polls the connection, so this future must read the
        // response body as well.
        let exchange = async {
            let response = sender
                .send_request(request)
                .await
                .map_err(|error| ProbeError::new(describe(&error)))?;
            let status = response.status();

            if probe.follow_redirects
                && redirect::is_redirect(status)
                && let Some(location) = response.headers().get(LOCATION)
            {
                let location = String::from_utf8_lossy(location.as_bytes()).into_owned();
                return Ok(HopResponse::Redirect { status, location });
            }

            let line = status_line(&response);
            let body = read_body(response.into_body(), output_max, deadline).await;
            Ok(HopResponse::Final { status, line, body })
        };
        drive(connection, exchange).await
    }

    /// Builds the HTTP/1.1 request: only the path is in the request line, and the host in a header.
    fn request(&self, host: &str) -> Result<Request<Full<Bytes>>, ProbeError> {
        let path = self
            .uri
            .path_and_query()
            .map_or_else(|| "/".to_owned(), ToString::to_string);
        let mut request = Request::new(Full::new(self.body.clone()));
        *request.uri_mut() = path
            .parse()
            .map_err(|error| ProbeError::new(format!("not a path: {error}")))?;
        request.method_mut().clone_from(&self.method);
        request.headers_mut().clone_from(&self.headers);

        if !self.headers.contains_key(HOST) {
            let host = self
                .uri
                .port()
                .map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
            let host =
                HeaderValue::try_from(host).map_err(|error| ProbeError::new(error.to_string()))?;
            request.headers_mut().insert(HOST, host);
        }
        Ok(request)
    }

    /// Returns the request that a redirect asks for.
    fn follow(mut self, status: StatusCode, location: &str) -> Result<Hop, ProbeError> {
        let next = redirect::resolve(&self.uri, location).ok_or_else(|| {
            let location = conceal::url(location);
            ProbeError::new(format!("redirected to {location:?}, which is no URL"))
        })?;

        if let Some(method) = redirect::method_after(status, &self.method) {
            self.method = method;
            self.body = Bytes::new();
        }

        // `Host` and credentials are meant for the first server only.
        if next.host() != self.uri.host() {
            self.headers.remove(HOST);
            let secrets: Vec<HeaderName> = self
                .headers
                .keys()
                .filter(|name| redirect::is_secret(name.as_str()))
                .cloned()
                .collect();
            for name in secrets {
                self.headers.remove(name);
            }
        }

        self.uri = next;
        Ok(self)
    }
}

type Connection = http1::Connection<TokioIo<Box<dyn Io>>, Full<Bytes>>;

/// Starts HTTP/1.1 with a lenient parser, so that a malformed header does not fail the check.
async fn handshake(
    stream: Box<dyn Io>,
) -> Result<(http1::SendRequest<Full<Bytes>>, Connection), ProbeError> {
    http1::Builder::new()
        .max_buf_size(HEAD_MAX)
        .max_headers(HEADERS_MAX)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(|error| ProbeError::new(describe(&error)))
}

/// Returns the credentials of a URL as an `Authorization` header (RFC 7617).
fn basic_auth(uri: &Uri) -> Option<HeaderValue> {
    let (user_info, _host) = uri.authority()?.as_str().rsplit_once('@')?;
    let mut credentials: Vec<u8> = percent_encoding::percent_decode_str(user_info).collect();
    // The colon is required even without a password.
    if !credentials.contains(&b':') {
        credentials.push(b':');
    }

    let encoded = BASE64_STANDARD.encode(credentials);
    let mut value = HeaderValue::try_from(format!("Basic {encoded}")).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Returns a line such as `200 OK`, with the server's own reason phrase if it has one.
fn status_line(response: &Response<Incoming>) -> String {
    let status = response.status();
    let reason = match response.extensions().get::<ReasonPhrase>() {
        Some(phrase) => String::from_utf8_lossy(phrase.as_bytes()),
        None => status.canonical_reason().unwrap_or_default().into(),
    };
    format!("{} {reason}", status.as_u16())
        .trim_end()
        .to_owned()
}

/// Reads the beginning of a body. If the body is incomplete, or does not end in time, the status
/// still counts: some health URLs respond with a stream of events.
async fn read_body(mut body: Incoming, max: usize, deadline: Instant) -> String {
    let now = Instant::now();
    // Stop before the deadline of the whole run, which would make the check critical.
    let until = now + deadline.saturating_duration_since(now).mul_f64(0.9);

    let mut bytes = Vec::new();
    while bytes.len() < max {
        let Ok(Some(Ok(frame))) = timeout_at(until, body.frame()).await else {
            break;
        };
        if let Some(data) = frame.data_ref() {
            bytes.extend_from_slice(&data[..data.len().min(max - bytes.len())]);
        }
    }

    // An incomplete character at the end is dropped; invalid bytes elsewhere are shown as
    // replacement characters.
    if let Err(error) = std::str::from_utf8(&bytes)
        && error.error_len().is_none()
    {
        bytes.truncate(error.valid_up_to());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
