//! The SDK for programs without async: register, watch, pick, call, and use keys.
//!
//! ```no_run
//! use callboard::blocking::Client;
//! use callboard::{Drain, Service};
//!
//! let client = Client::from_env()?;
//! let me = client.register(Service::new("web").port(8080))?;
//! println!(
//!     "{}",
//!     client.service("users")?.get("/users/7").send()?.text()?
//! );
//! let drained = me.run_until_drained(Drain::default());
//! # Ok::<(), callboard::Error>(())
//! ```
//!
//! A client has one thread for its connections and watches, which runs as long as the client or any
//! handle from it exists. Dropping the last one shuts the client down, and waits up to a second for
//! its deregistrations.
//!
//! The methods also work inside an async runtime, but block its thread: call them in
//! `spawn_blocking` there.
//!
//! # Panics
//! Methods that wait panic on the client's own thread, that is, in a check or a decoder that the
//! same client runs.

mod client;
mod keys;
mod registered;
mod request;
mod runtime;
mod watch;

pub use client::Client;
pub use keys::KvApi;
pub use registered::Registered;
pub use request::{RequestBuilder, Response, ServiceClient};
pub use watch::{Ownership, Watch, WatchedValue};
