//! Service registration, discovery and client-side load balancing.
#![doc = include_str!("../README.md")]
//!
//! | Task | Page |
//! | --- | --- |
//! | register an instance, drain, watch a service | [`guide`] |
//! | call a service over HTTP | [`ServiceClient`] |
//! | do all that without async | [`blocking`] |
//! | call with reqwest, hyper, tonic, tower or plain TCP; serve with axum or tonic | [`guide`], "Adapters" |
//! | retries, deadlines, hedging, limits | [`call::guide`] |
//! | choose a policy, hash by key, zones, subsets | [`balance::guide`] |
//! | send a part of the calls to a new version | [`route::guide`] |
//! | limit the requests that an instance serves | [`rate_limit`] |
//! | change settings without a restart | [`watch::guide`] |
//! | divide work among the instances of a service | [`watch::Ownership`] |
//! | locks, elections, semaphores | [`lock::guide`] |
//! | test an application without a registry | `testing::guide` (feature `testing`) |
//! | move from another client library | [`migrate`] |
//!
//! The modules, each importing only those above it:
//!
//! - [`endpoint`], [`catalog`] and [`balance`]: the instances of a service, the local copy of what
//!   the registry lists, and the choice among them. No I/O.
//! - [`route`]: the registry's rules for calls (routes, splits, resolvers). No I/O.
//! - [`load`]: how busy a server is, reported and probed.
//! - [`http`]: connection settings, TLS, and raw responses of the registry.
//! - [`watch`], [`registration`], [`lock`] and `check` (feature): live copies of the registry, the
//!   registration of this process, locks and elections, health checks.
//! - [`call`]: calls to services, with retries, deadlines, hedging and limits; [`connect`] for
//!   plain TCP; `mesh` (feature `tls`) for mutual TLS with certificates from the registry's CA.
//! - [`request`]: the request builder.
//! - [`client`] and [`config`]: the handle from which all of it is obtained, and its settings;
//!   [`blocking`] wraps it.
//! - [`tower`], `axum`, `hyper`, `reqwest`, `tonic` and `metrics` (features): adapters; `testing`
//!   (feature): a registry in memory for the tests of applications.

// Marks each item with the features that it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]

#[doc = include_str!("../docs/guide.md")]
pub mod guide {}

#[doc = include_str!("../docs/migrate.md")]
pub mod migrate {}

#[cfg(feature = "axum")]
pub mod axum;
pub mod balance;
pub mod blocking;
pub mod call;
#[cfg(feature = "check")]
pub mod check;
pub mod client;
pub mod config;
mod deprecated;
#[cfg(any(feature = "hyper", feature = "reqwest"))]
pub mod directory;
pub mod endpoint;
pub mod error;
#[cfg(feature = "hyper")]
pub mod hyper;
pub mod load;
pub mod lock;
#[cfg(feature = "tls")]
pub mod mesh;
#[cfg(feature = "metrics")]
pub mod metrics;
#[doc(hidden)]
pub mod name;
mod net;
pub mod peers;
pub mod rate_limit;
pub mod registration;
mod registry;
pub mod request;
#[cfg(feature = "reqwest")]
pub mod reqwest;
mod retry;
pub mod route;
pub mod signal;
mod snapshot;
#[cfg(feature = "testing")]
pub mod testing;
#[doc(hidden)]
pub mod token_bucket;
#[cfg(feature = "tonic")]
pub mod tonic;
pub mod tower;
pub mod watch;

/// The wait between attempts after failures.
pub mod backoff {
    pub use crate::retry::Backoff;
}

/// The application's copy of the registry: one immutable [`Snapshot`](catalog::Snapshot) per
/// service, and what changed between two.
///
/// [`Catalog::fixed`](catalog::Catalog::fixed) replaces a registry in tests and where the endpoints
/// are known beforehand.
pub mod catalog {
    pub use crate::snapshot::{Change, Member, Members, Snapshot};
    pub use crate::watch::fixed_catalog::Catalog;
    #[doc(hidden)]
    pub use crate::watch::last_good_file::{LastGood, Store, StoreError};
}

/// TCP connections to the endpoints of a service, for every protocol that is not HTTP.
pub mod connect {
    pub use crate::call::{ConnectSettings, Connector, ServiceStream};
}

/// HTTP connections: their settings, TLS, and raw responses of the registry.
pub mod http {
    #[doc(hidden)]
    pub use crate::deprecated::http::*;
    #[cfg(feature = "tls")]
    pub use crate::net::Tls;
    pub use crate::net::{
        Address, ConnectError, Dialer, Memory, MemoryListener, PoolSettings, Protocol, RequestBody,
        TlsOptions, UploadStalled, memory,
    };
    pub use crate::registry::{ApiResponse, StreamedResponse};

    // Internals, public for the other crates of this workspace and for programs written for earlier
    // releases.
    #[doc(hidden)]
    pub use crate::{
        net::{
            Bounds, Chunk, Pool, PooledConnection, ReplayBody, SendError, Stream, UpgradedStream,
            discard, find_header, has_header, poll_write_joined, remove_header,
        },
        registry::{Transport, TransportSettings},
    };
}

/// The types of the registry's API that appear in signatures of this crate.
pub use callboard_proto as proto;
pub use callboard_proto::{CheckStatus, Index};
pub use client::Client;
pub use config::ClientBuilder;
pub use error::Error;
pub use registration::{Drain, Registered, Service};
pub use request::ServiceClient;
