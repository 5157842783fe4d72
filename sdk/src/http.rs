//! HTTP: the requests and responses of [`crate::ServiceClient`], the settings of connections, and
//! TLS.

#[doc(no_inline)]
pub use http::{HeaderMap, Method, StatusCode, header};

#[cfg(feature = "tls")]
pub use crate::net::Tls;
pub use crate::net::{
    Address, Dialer, Memory, MemoryListener, PoolSettings, Protocol, RequestBody, TlsOptions,
    memory,
};
pub use crate::registry::{ApiResponse, StreamedResponse};
pub use crate::request::{Body, RequestBuilder, Response};
