//! The settings of a client: [`ClientBuilder`] collects them, `environment` reads them from
//! environment variables.
//!
//! Only [`crate::client`] sees a [`ClientBuilder`]; every other module receives the values that it
//! needs.

mod builder;
mod environment;

pub use builder::{ClientBuilder, SERVER_DEFAULT, SERVICE_ACCOUNT_TOKEN};
pub use environment::token_from_env;
// Internals, public for the other crates of this workspace and for programs written for earlier
// releases.
#[doc(hidden)]
pub use environment::variable_in_use;

#[doc(hidden)]
pub use {crate::net::TokenFile, environment::token_source_from_env};
