//! The response to a request from the builder.

use bytes::Bytes;
use futures_core::Stream;
use http::{HeaderMap, Method, StatusCode, Uri};
use http_body::Body as _;
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;

use super::body::Body;
use crate::call::ResponseBody;
use crate::endpoint::Endpoint;
use crate::error::Error;

/// The response of an endpoint. The call counts as in flight until the body is read or dropped.
///
/// ```no_run
/// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut response = client.service("reports")?.get("/export").send().await?.error_for_status()?;
/// while let Some(chunk) = response.chunk().await? {
///     println!("{} bytes from {}", chunk.len(), response.endpoint().id());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Response {
    pub(super) inner: http::Response<ResponseBody<Body>>,
    pub(super) method: Method,
    pub(super) uri: Uri,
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

    /// Returns the number of bytes of the body that are left to read, if the endpoint has announced
    /// its length.
    #[must_use]
    pub fn content_length(&self) -> Option<u64> {
        self.inner.body().size_hint().exact()
    }

    /// Returns the endpoint that responded.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        self.inner.body().endpoint()
    }

    /// Turns a status of 400 or above into an error.
    ///
    /// # Errors
    /// [`Error::Status`], without the text of the response.
    pub fn error_for_status(self) -> Result<Self, Error> {
        let status = self.status();
        if status < StatusCode::BAD_REQUEST {
            return Ok(self);
        }

        let endpoint = self.endpoint();
        let server = format!("{} at {}", endpoint.id(), endpoint.authority());
        Err(Error::Status {
            doing: self.doing(),
            server,
            status,
            text: String::new(),
        })
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// [`Error::Answer`] when the body breaks off.
    pub async fn bytes(self) -> Result<Bytes, Error> {
        self.inner.into_body().bytes().await
    }

    /// Reads the whole body as text.
    ///
    /// # Errors
    /// [`Error::Answer`] when the body breaks off or is not UTF-8.
    pub async fn text(self) -> Result<String, Error> {
        self.inner.into_body().text().await
    }

    /// Reads the whole body as JSON, whatever the status.
    ///
    /// # Errors
    /// [`Error::Answer`] when the body breaks off or does not fit the type.
    pub async fn json<T: DeserializeOwned>(self) -> Result<T, Error> {
        let doing = format!(
            "decoding the response to {} ({})",
            self.doing(),
            self.status()
        );
        serde_json::from_slice(&self.bytes().await?).map_err(|error| Error::Answer {
            doing,
            source: error.into(),
        })
    }

    /// Reads the next part of the body; none at its end.
    ///
    /// # Errors
    /// As [`Self::bytes`].
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        while let Some(frame) = self.inner.body_mut().frame().await {
            let frame = frame.map_err(|error| Error::Answer {
                doing: self.doing(),
                source: error.into(),
            })?;
            if let Ok(data) = frame.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// Returns the parts of the body as a stream, with the errors of [`Self::bytes`].
    pub fn bytes_stream(self) -> impl Stream<Item = Result<Bytes, Error>> + Send + Unpin {
        let doing = self.doing();
        self.inner
            .into_body()
            .map_err(move |error: hyper::Error| Error::Answer {
                doing: doing.clone(),
                source: error.into(),
            })
            .into_data_stream()
    }

    /// Names the request without its query, which may contain secrets.
    fn doing(&self) -> String {
        format!("{} {}", self.method, self.uri.path())
    }
}

impl From<Response> for http::Response<ResponseBody<Body>> {
    fn from(response: Response) -> Self {
        response.inner
    }
}
