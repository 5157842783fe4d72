//! HTTP calls with a request builder: [`crate::Client::service`] returns a [`ServiceClient`].
//!
//! This is a front of [`crate::call::HttpService`], which applies rules, picks endpoints and
//! retries.

mod body;
mod builder;
mod response;
mod service_client;
mod target;

pub use body::Body;
pub use builder::RequestBuilder;
pub use response::Response;
pub use service_client::ServiceClient;
pub(crate) use target::Target;
