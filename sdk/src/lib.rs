//! Service registration, discovery and client-side load balancing.
#![doc = include_str!(concat!(env!("OUT_DIR"), "/", "README.md"))]
//!
//! # Where to go next
//!
//! Everything begins at a [`Client`]. The [`guide`] is a tour of it.
//!
//! | To | Call | Read |
//! | --- | --- | --- |
//! | register an instance, and drain it | [`Client::register`] | [`guide::calls`] |
//! | call a service over HTTP | [`Client::service`] | [`call::guide`]: retries and deadlines |
//! | connect to a database, or over other TCP | [`Client::connect`] | [`guide::calls`] |
//! | use subscriptions, WebSockets or long polls | | [`guide::streams`] |
//! | choose a policy, hash by key, prefer a zone | [`Client::service_with`] | [`balance::guide`] |
//! | follow the instances of a service | [`Client::watch`] | [`guide::calls`] |
//! | divide work among the instances | [`Client::watch`] | [`watch::Ownership`] |
//! | read keys, change settings without a restart | [`Client::kv`] | [`watch::guide`] |
//! | take a lock, elect a leader | [`Client::lock`], [`Client::election`] | [`lock::guide`] |
//! | do all that without async | [`blocking::Client`] | [`blocking`] |
//! | serve with axum or tonic; call with tonic, reqwest, hyper or tower | the module of that name | [`guide::calls`], "Adapters" |
//! | send a part of the calls to a new version | | [`call::route::guide`] |
//! | test without a registry | | `testing::guide` (feature `testing`) |
//! | move from another client library | | [`guide`] |

// Marks each item with the features that it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]

/// Includes a page of the manual, with the links that `build.rs` has given it.
macro_rules! page {
    ($path:literal) => {
        include_str!(concat!(env!("OUT_DIR"), "/", $path))
    };
}

#[doc = page!("docs/guide.md")]
// A reader who pastes a block gets no warning about its results.
#[doc(test(attr(allow(unused), deny(unused_must_use))))]
pub mod guide {
    #[doc = page!("docs/calls.md")]
    pub mod calls {}

    #[doc = page!("docs/mutual-tls.md")]
    pub mod mutual_tls {}

    #[doc = page!("docs/streams.md")]
    pub mod streams {}

    #[doc = page!("docs/summaries.md")]
    pub mod summaries {}
}

#[cfg(feature = "axum")]
pub mod axum;
pub mod balance;
pub mod blocking;
pub mod call;
pub mod client;
pub mod http;
#[cfg(feature = "hyper")]
pub mod hyper;
pub mod lock;
#[cfg(feature = "tls")]
pub mod mesh;
#[cfg(feature = "metrics")]
pub mod metrics;
pub mod registration;
#[cfg(feature = "reqwest")]
pub mod reqwest;
pub mod server;
pub mod signal;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(feature = "tonic")]
pub mod tonic;
pub mod tower;
pub mod watch;

#[doc(hidden)]
pub mod internal;

mod app_variable;
#[cfg(feature = "check")]
mod check;
mod config;
#[cfg(any(feature = "hyper", feature = "reqwest"))]
mod directory;
mod endpoint;
mod error;
mod load;
mod name;
mod net;
mod peers;
mod rate_limit;
#[cfg(feature = "metrics")]
mod recorder;
mod registry;
mod request;
mod retry;
mod route;
mod snapshot;
mod system;
mod thread_index;
mod token_bucket;

/// The types of the registry's API that appear in signatures of this crate.
pub use callboard_proto as proto;
pub use callboard_proto::api::query::ReadOptions;
pub use callboard_proto::{CheckStatus, Index};

pub use client::handle::Client;
pub use config::ClientBuilder;
#[cfg(any(feature = "hyper", feature = "reqwest"))]
pub use directory::Directory;
pub use error::{Cause, Error};
pub use registration::registered::{Drain, Registered};
pub use registration::service::Service;
pub use request::ServiceClient;
