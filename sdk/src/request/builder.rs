//! Builds a request and sends it. The first invalid part is reported by `send`.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use serde::Serialize;

use super::body::Body;
use super::response::Response;
use super::target::Target;
use crate::balance::Key;
use crate::call::{Deadline, HashKey};
use crate::error::{Cause, Error};

/// A request to a service that has not been sent.
///
/// ```no_run
/// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// let response = client
///     .service("users")?
///     .get("/orders")
///     .query(&[("state", "open")])
///     .header("accept-language", "de")
///     .hash_key("user:7")
///     .timeout(Duration::from_secs(2))
///     .send()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "nothing is sent before `send`"]
pub struct RequestBuilder {
    target: Arc<Target>,
    request: Result<Request<Body>, Error>,
    timeout: Option<Duration>,
    hash: Option<HashKey>,
}

impl RequestBuilder {
    pub(super) fn new(target: Arc<Target>, method: Method, path: &str) -> Self {
        let builder = Self {
            target,
            request: Ok(Request::default()),
            timeout: None,
            hash: None,
        };

        builder.change("path", |request| {
            *request.uri_mut() = parse_path(path)?;
            *request.method_mut() = method;
            Ok(())
        })
    }

    /// Appends query parameters from a struct, a map or a list of pairs.
    pub fn query<T: Serialize + ?Sized>(self, query: &T) -> Self {
        self.change("query", |request| {
            let added = serde_html_form::to_string(query)?;
            if added.is_empty() {
                return Ok(());
            }

            let uri = request.uri();
            let separator = if uri.query().is_some() { '&' } else { '?' };
            *request.uri_mut() = parse_path(&format!("{uri}{separator}{added}"))?;
            Ok(())
        })
    }

    /// Appends a header.
    pub fn header(
        self,
        name: impl TryInto<HeaderName, Error: Display>,
        value: impl TryInto<HeaderValue, Error: Display>,
    ) -> Self {
        self.change("header", |request| {
            let name = name.try_into().map_err(|error| error.to_string())?;
            let value = value
                .try_into()
                .map_err(|error| format!("{name}: {error}"))?;
            request.headers_mut().try_append(name, value)?;
            Ok(())
        })
    }

    /// Sets headers, replacing those with the same names.
    pub fn headers(self, headers: HeaderMap) -> Self {
        self.change("header", |request| {
            request.headers_mut().extend(headers);
            Ok(())
        })
    }

    /// Authenticates with a bearer token (RFC 6750).
    pub fn bearer_auth(self, token: impl Display) -> Self {
        self.authorization(format!("Bearer {token}"))
    }

    /// Authenticates with a user and a password (RFC 7617).
    pub fn basic_auth(self, user: impl Display, password: Option<impl Display>) -> Self {
        let password = password
            .map(|password| password.to_string())
            .unwrap_or_default();
        self.authorization(format!(
            "Basic {}",
            STANDARD.encode(format!("{user}:{password}"))
        ))
    }

    /// Sets the body.
    pub fn body(self, body: impl Into<Body>) -> Self {
        self.change("body", |request| {
            *request.body_mut() = body.into();
            Ok(())
        })
    }

    /// Sets a JSON body, and `Content-Type` unless it is set.
    pub fn json<T: Serialize + ?Sized>(self, value: &T) -> Self {
        self.encoded("application/json", serde_json::to_vec(value))
    }

    /// Sets a URL-encoded form as the body, and `Content-Type` unless it is set.
    pub fn form<T: Serialize + ?Sized>(self, value: &T) -> Self {
        self.encoded(
            "application/x-www-form-urlencoded",
            serde_html_form::to_string(value),
        )
    }

    /// Limits the time of the call with all its attempts, from [`Self::send`] on. The server is
    /// told the remaining time.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self {
            timeout: Some(timeout),
            ..self
        }
    }

    /// Sends calls with the same key to the same endpoint: see [`crate::Client::service_with`] for
    /// the policy. The key is text, bytes or an integer.
    pub fn hash_key<const IS_INTEGER: bool>(self, key: impl Key<IS_INTEGER>) -> Self {
        Self {
            hash: Some(HashKey::of(key)),
            ..self
        }
    }

    /// Sends the request. Every status counts as a response, and redirects are not followed.
    ///
    /// # Errors
    /// [`Error::InvalidRequest`] when a part of the request is invalid, [`Error::Call`] when no
    /// response arrived.
    pub async fn send(self) -> Result<Response, Error> {
        let mut request = self.request?;
        if let Some(timeout) = self.timeout {
            request.extensions_mut().insert(Deadline::after(timeout));
        }

        // The default policy ignores hash keys, so a call with a key may need another client.
        let mut http = &self.target.http;
        if let Some(hash) = self.hash {
            request.extensions_mut().insert(hash);
            http = self.target.hashed()?;
        }

        // The response names the request in its errors.
        let method = request.method().clone();
        let uri = request.uri().clone();
        Ok(Response {
            inner: http.send(request).await?,
            method,
            uri,
        })
    }

    fn authorization(self, credentials: String) -> Self {
        self.change("Authorization header", |request| {
            let mut value = HeaderValue::from_bytes(credentials.as_bytes())?;
            value.set_sensitive(true);
            request.headers_mut().insert(AUTHORIZATION, value);
            Ok(())
        })
    }

    /// Sets a body that was just encoded, and `Content-Type` unless it is set.
    fn encoded(
        self,
        content_type: &'static str,
        body: Result<impl Into<Body>, impl Into<Cause>>,
    ) -> Self {
        self.change("body", |request| {
            *request.body_mut() = body.map_err(Into::into)?.into();
            request
                .headers_mut()
                .entry(CONTENT_TYPE)
                .or_insert(HeaderValue::from_static(content_type));
            Ok(())
        })
    }

    /// Applies a change, unless an earlier one has failed. A failure is kept for [`Self::send`],
    /// with the name of the invalid `part`.
    fn change(
        mut self,
        part: &'static str,
        change: impl FnOnce(&mut Request<Body>) -> Result<(), Cause>,
    ) -> Self {
        if let Ok(request) = &mut self.request
            && let Err(cause) = change(request)
        {
            self.request = Err(Error::InvalidRequest {
                part,
                reason: cause.to_string(),
            });
        }
        self
    }
}

fn parse_path(path: &str) -> Result<Uri, Cause> {
    if !path.starts_with('/') {
        return Err(format!("{path:?} must start with a slash").into());
    }
    Ok(path.parse().map_err(|error| format!("{path:?}: {error}"))?)
}
