//! The adapters with real sockets: calls skip an endpoint that does not listen, and no call stays
//! in flight when a partly read response is dropped. One file per adapter.

mod axum_server;
pub(crate) mod backend;
mod combined;
mod connect;
mod declared_protocol;
mod first_call;
mod host_names;
mod hyper_client;
mod into_the_mesh;
mod maintenance;
mod metrics_facade;
mod metrics_versions;
mod refused_streams;
mod reqwest_client;
mod reqwest_settings;
pub(crate) mod serve;
mod streams;
mod summaries;
mod tonic_channel;
mod tower_layers;
mod undelivered;
mod websockets;
