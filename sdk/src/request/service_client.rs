//! The handle from which requests to one service are built.

use std::sync::Arc;

use http::Method;

use super::body::Body;
use super::builder::RequestBuilder;
use super::target::Target;
use crate::call::HttpService;

/// Calls one service over HTTP. Clones share connections and the retry budget.
///
/// ```no_run
/// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
/// # #[derive(serde::Deserialize)]
/// # struct Receipt;
/// # let order = ["tea"];
/// let users = client.service("users")?;
/// let receipt = users.post("/orders").json(&order).send().await?.json::<Receipt>().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct ServiceClient(pub(crate) Arc<Target>);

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
        RequestBuilder::new(Arc::clone(&self.0), method, path.as_ref())
    }
}

/// Sends all requests with this client and its policy.
impl From<HttpService<Body>> for ServiceClient {
    fn from(http: HttpService<Body>) -> Self {
        Self(Arc::new(Target::new(http, None)))
    }
}
