//! Service registration, discovery and client-side load balancing.
#![doc = include_str!(concat!(env!("OUT_DIR"), "/", "README.md"))]
//!
//! # Where to go next
//!
//! Everything begins at a [`Client`]. The [`guide`] is a tour of it.
//!
//! | To | Call | Read |
//! | --- | --- | --- |
//! | register an instance, and drain it | [`Client::register`] | [`guide::registration`] |
//! | call a service over HTTP | [`Client::service`] | [`call::guide`]: retries and deadlines |
//! | connect to a database, or over other TCP | [`Client::connect`] | [`guide::calls`] |
//! | use subscriptions, WebSockets or long polls | | [`guide::streams`] |
//! | choose a policy, hash by key, prefer a zone | [`Client::service_with`] | [`balance::guide`] |
//! | follow the instances of a service | [`Client::watch`] | [`guide::watches`] |
//! | divide work among the instances | [`Client::watch`] | [`watch::Ownership`] |
//! | read keys, change settings without a restart | [`Client::kv`] | [`watch::guide`] |
//! | take a lock, elect a leader | [`Client::lock`], [`Client::election`] | [`lock::guide`] |
//! | do all that without async | [`blocking::Client`] | [`blocking`] |
//! | serve with axum or tonic; call with tonic, reqwest, hyper or tower | the module of that name | [`guide::calls`], "Adapters" |
//! | send a part of the calls to a new version | | [`call::route::guide`] |
//! | test without a registry | | `testing::guide` (feature `testing`) |
//! | move from another client library | | [`guide::migrate`] |

// Marks each item with the features that it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]

/// Includes a page of the manual, with the links that `build.rs` has given it.
macro_rules! page {
    ($path:literal) => {
        include_str!(concat!(env!("OUT_DIR"), "/", $path))
    };
}

#[doc = page!("docs/guide.md")]
pub mod guide {
    #[doc = page!("docs/migrate.md")]
    pub mod migrate {}

    #[doc = page!("docs/registration.md")]
    pub mod registration {}

    #[doc = page!("docs/watches.md")]
    pub mod watches {}

    #[doc = page!("docs/calls.md")]
    pub mod calls {}

    #[doc = page!("docs/mutual-tls.md")]
    pub mod mutual_tls {}

    #[doc = page!("docs/streams.md")]
    pub mod streams {}

    #[doc = page!("docs/failures.md")]
    pub mod failures {}

    #[doc = page!("docs/metrics.md")]
    pub mod metrics {}

    #[doc = page!("docs/summaries.md")]
    pub mod summaries {}
}

#[cfg(feature = "axum")]
pub mod axum;
pub mod balance;
pub mod blocking;
pub mod call;
pub mod client;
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
pub mod signal;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(feature = "tonic")]
pub mod tonic;
pub mod tower;
pub mod watch;

mod app_variable;
mod compat;
#[cfg(unix)]
#[doc(hidden)]
pub mod journal;
mod net;
#[cfg(feature = "metrics")]
mod recorder;
mod registry;
mod retry;
mod snapshot;
mod system;
mod thread_index;

// Only for our own programs.
#[doc(hidden)]
pub mod good_calls;
#[doc(hidden)]
pub mod name;
#[doc(hidden)]
pub mod token_bucket;

// The documentation shows the items of these modules in those above. Their own paths are those of
// earlier releases. cargo-semver-checks skips what is hidden, so it is given `show_former_paths`.
#[cfg(feature = "check")]
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod check;
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod config;
#[cfg(any(feature = "hyper", feature = "reqwest"))]
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod directory;
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod endpoint;
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod error;
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod load;
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod peers;
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod rate_limit;
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod request;
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod route;

/// The former path of [`guide::migrate`].
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod migrate {}

/// The former path of [`call::Backoff`].
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod backoff {
    pub use crate::retry::Backoff;
}

/// The former path of the snapshots in [`watch`].
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod catalog {
    pub use crate::snapshot::{Change, Member, Members, Snapshot};
    pub use crate::watch::fixed_catalog::Catalog;
    #[doc(hidden)]
    pub use crate::watch::last_good_file::{LastGood, Store, StoreError};
}

/// The former path of the TCP connections in [`call`].
#[cfg_attr(not(show_former_paths), doc(hidden))]
pub mod connect {
    pub use crate::call::{ConnectSettings, Connector, ServiceStream};
}

/// HTTP: the requests and responses of [`ServiceClient`], the settings of connections, and TLS.
pub mod http {
    #[doc(hidden)]
    pub use crate::compat::http::*;
    #[cfg(feature = "tls")]
    pub use crate::net::Tls;
    pub use crate::net::{
        Address, ConnectError, Dialer, Memory, MemoryListener, PoolSettings, Protocol, RequestBody,
        TlsOptions, UploadStalled, memory,
    };
    pub use crate::registry::{ApiResponse, StreamedResponse};
    #[doc(inline)]
    pub use crate::request::{Body, RequestBuilder, Response};
    #[doc(no_inline)]
    pub use crate::request::{HeaderMap, Method, StatusCode, header};

    // Internals, public for the other crates of this workspace and for programs written for earlier
    // releases.
    #[doc(hidden)]
    pub use crate::{
        net::{
            Bounds, Chunk, FileVersion, Pool, PooledConnection, ReplayBody, SendError, Stream,
            UpgradedStream, discard, find_header, has_header, poll_write_joined, remove_header,
        },
        registry::{Transport, TransportSettings},
    };
}

/// What a server does beside its registration: report its load, limit its requests, check its
/// health. The adapters for axum and tonic do the first two by themselves.
pub mod server {
    #[cfg(feature = "check")]
    #[doc(inline)]
    pub use crate::check;
    #[doc(inline)]
    pub use crate::{load, rate_limit};
}

/// The types of the registry's API that appear in signatures of this crate.
pub use callboard_proto as proto;
pub use callboard_proto::api::query::ReadOptions;
pub use callboard_proto::{CheckStatus, Index};

#[doc(inline)]
pub use self::{
    client::Client,
    config::ClientBuilder,
    error::{Cause, Error},
    registration::{Drain, Registered, Service},
    request::ServiceClient,
};
