//! A connector for hyper's client: the host of a URI is a service, and the connection goes to one
//! of its endpoints.
//!
//! It balances connections, not requests: hyper keeps a pool per host and reuses connections as
//! long as possible. An open connection counts as one call in flight, so the least-request policy
//! spreads connections. To balance each request use [`crate::call::HttpService`]. For TLS, wrap
//! this connector in one that adds TLS.

mod connector;

pub use connector::{Connector, HttpStream};
