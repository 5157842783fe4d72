//! The adapters with real sockets: calls skip an endpoint that does not listen, and no call stays
//! in flight when a partly read response is dropped. One file per adapter, compiled with its
//! feature.

#[cfg(feature = "axum")]
mod axum_server;
pub(crate) mod backend;
mod combined;
mod connect;
mod declared_protocol;
mod first_call;
mod host_names;
#[cfg(feature = "hyper")]
mod hyper_client;
mod into_the_mesh;
mod maintenance;
#[cfg(feature = "metrics")]
mod metrics_facade;
#[cfg(feature = "metrics")]
mod metrics_versions;
mod refused_streams;
#[cfg(feature = "reqwest")]
mod reqwest_client;
mod reqwest_settings;
#[cfg(feature = "tonic")]
mod serve;
mod streams;
mod summaries;
#[cfg(feature = "tonic")]
mod tonic_channel;
#[cfg(feature = "tower")]
mod tower_layers;
#[cfg(any(feature = "reqwest", feature = "tonic", feature = "tower"))]
mod undelivered;
mod websockets;
