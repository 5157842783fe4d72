//! HTTP calls for the blocking client: the types of [`crate::http`] with methods that block.

use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::runtime::Runtime;
use crate::balance::Key;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::request::Body;

/// Calls one service over HTTP. Clones share connections and the retry budget.
///
/// ```no_run
/// # fn example(client: &callboard::blocking::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let users = client.service("users")?;
/// let response = users.get("/users").query(&[("page", 2)]).send()?;
/// let names: Vec<String> = response.error_for_status()?.json()?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct ServiceClient {
    pub(super) inner: crate::request::ServiceClient,
    pub(super) runtime: Arc<Runtime>,
}

impl ServiceClient {
    /// Starts a GET request.
    pub fn get(&self, path: impl AsRef<str>) -> RequestBuilder {
        self.request(Method::GET, path)
    }

    /// Starts a POST request.
    pub fn post(&self, path: impl AsRef<str>) -> RequestBuilder {
        self.request(Method::POST, path)
    }

    /// Starts a PUT request.
    pub fn put(&self, path: impl AsRef<str>) -> RequestBuilder {
        self.request(Method::PUT, path)
    }

    /// Starts a PATCH request.
    pub fn patch(&self, path: impl AsRef<str>) -> RequestBuilder {
        self.request(Method::PATCH, path)
    }

    /// Starts a DELETE request.
    pub fn delete(&self, path: impl AsRef<str>) -> RequestBuilder {
        self.request(Method::DELETE, path)
    }

    /// Starts a HEAD request.
    pub fn head(&self, path: impl AsRef<str>) -> RequestBuilder {
        self.request(Method::HEAD, path)
    }

    /// Starts a request for a percent-encoded path, which may have a query: `/users?page=2`.
    pub fn request(&self, method: Method, path: impl AsRef<str>) -> RequestBuilder {
        RequestBuilder {
            inner: self.inner.request(method, path),
            runtime: Arc::clone(&self.runtime),
        }
    }
}

/// A request to a service that has not been sent.
#[derive(Debug)]
#[must_use = "nothing is sent before `send`"]
pub struct RequestBuilder {
    inner: crate::request::RequestBuilder,
    runtime: Arc<Runtime>,
}

impl RequestBuilder {
    /// Appends query parameters from a struct, a map or a list of pairs.
    pub fn query<T: Serialize + ?Sized>(self, query: &T) -> Self {
        Self {
            inner: self.inner.query(query),
            ..self
        }
    }

    /// Appends a header.
    pub fn header(
        self,
        name: impl TryInto<HeaderName, Error: Display>,
        value: impl TryInto<HeaderValue, Error: Display>,
    ) -> Self {
        Self {
            inner: self.inner.header(name, value),
            ..self
        }
    }

    /// Sets headers, replacing those with the same names.
    pub fn headers(self, headers: HeaderMap) -> Self {
        Self {
            inner: self.inner.headers(headers),
            ..self
        }
    }

    /// Authenticates with a bearer token (RFC 6750).
    pub fn bearer_auth(self, token: impl Display) -> Self {
        Self {
            inner: self.inner.bearer_auth(token),
            ..self
        }
    }

    /// Authenticates with a user and a password (RFC 7617).
    pub fn basic_auth(self, user: impl Display, password: Option<impl Display>) -> Self {
        Self {
            inner: self.inner.basic_auth(user, password),
            ..self
        }
    }

    /// Sets the body.
    pub fn body(self, body: impl Into<Body>) -> Self {
        Self {
            inner: self.inner.body(body),
            ..self
        }
    }

    /// Sets a JSON body, and `Content-Type` unless it is set.
    pub fn json<T: Serialize + ?Sized>(self, value: &T) -> Self {
        Self {
            inner: self.inner.json(value),
            ..self
        }
    }

    /// Sets a URL-encoded form as the body, and `Content-Type` unless it is set.
    pub fn form<T: Serialize + ?Sized>(self, value: &T) -> Self {
        Self {
            inner: self.inner.form(value),
            ..self
        }
    }

    /// Limits the time of the call with all its attempts, from [`Self::send`] on. The server is
    /// told the remaining time.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self {
            inner: self.inner.timeout(timeout),
            ..self
        }
    }

    /// Sends calls with the same key to the same endpoint: see [`crate::Client::service_with`] for
    /// the policy. The key is text, bytes or an integer.
    pub fn hash_key<const IS_INTEGER: bool>(self, key: impl Key<IS_INTEGER>) -> Self {
        Self {
            inner: self.inner.hash_key(key),
            ..self
        }
    }

    /// Sends the request, and waits for the response headers.
    ///
    /// # Errors
    /// As [`crate::http::RequestBuilder::send`].
    pub fn send(self) -> Result<Response, Error> {
        Ok(Response {
            inner: self.runtime.block_on(self.inner.send())?,
            runtime: self.runtime,
        })
    }
}

/// The response of an endpoint. The call counts as in flight until the body is read or dropped.
#[derive(Debug)]
pub struct Response {
    inner: crate::request::Response,
    runtime: Arc<Runtime>,
}

impl Response {
    /// Returns the status.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        self.inner.status()
    }

    /// Returns the headers.
    #[must_use]
    pub fn headers(&self) -> &HeaderMap {
        self.inner.headers()
    }

    /// As [`crate::http::Response::content_length`].
    #[must_use]
    pub fn content_length(&self) -> Option<u64> {
        self.inner.content_length()
    }

    /// Returns the endpoint that responded.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        self.inner.endpoint()
    }

    /// Turns a status of 400 or above into an error.
    ///
    /// # Errors
    /// [`Error::Status`], without the text of the response.
    pub fn error_for_status(self) -> Result<Self, Error> {
        Ok(Self {
            inner: self.inner.error_for_status()?,
            ..self
        })
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// As [`crate::http::Response::bytes`].
    pub fn bytes(self) -> Result<Bytes, Error> {
        self.runtime.block_on(self.inner.bytes())
    }

    /// Reads the whole body as text.
    ///
    /// # Errors
    /// As [`crate::http::Response::text`].
    pub fn text(self) -> Result<String, Error> {
        self.runtime.block_on(self.inner.text())
    }

    /// Reads the whole body as JSON, whatever the status.
    ///
    /// # Errors
    /// As [`crate::http::Response::json`].
    pub fn json<T: DeserializeOwned>(self) -> Result<T, Error> {
        self.runtime.block_on(self.inner.json())
    }

    /// Reads the next part of the body; none at its end.
    ///
    /// # Errors
    /// As [`crate::http::Response::chunk`].
    pub fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        self.runtime.block_on(self.inner.chunk())
    }

    /// Returns a reader of the body, for instance for [`io::copy`].
    #[must_use]
    pub fn into_reader(self) -> impl io::Read + Send {
        Reader {
            response: self,
            unread: Bytes::new(),
        }
    }
}

struct Reader {
    response: Response,
    unread: Bytes,
}

impl io::Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(chunk) = self.response.chunk().map_err(io::Error::other)? else {
                return Ok(0);
            };
            self.unread = chunk;
        }
        (&mut self.unread).reader().read(buffer)
    }
}
