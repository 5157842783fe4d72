//! The settings of a client: [`ClientBuilder`] collects them, `environment` reads them from
//! environment variables.
//!
//! Only [`crate::client`] sees a [`ClientBuilder`]; every other module receives the values that it
//! needs.

mod builder;
mod environment;

pub use builder::{ClientBuilder, SERVICE_ACCOUNT_TOKEN};
pub use environment::token_from_env;
pub use environment::variable_in_use;

pub use environment::token_source_from_env;
