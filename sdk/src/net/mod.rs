//! Network connections: dialing, TLS, the connection pool and request bodies that can be sent
//! again.
//!
//! [`Pool`] and [`ReplayBody`] carry both the calls to services and the requests to the registry.
//! Nothing here chooses an endpoint or decides about retries.

mod address;
mod bounded_file;
mod chunk;
mod connect;
#[cfg(feature = "tls")]
mod crypto;
mod dialer;
mod discard_body;
mod file_version;
mod frames;
mod header_scan;
mod http2_io;
mod hyper_error;
mod idle_connections;
mod knock;
mod pool;
mod pool_settings;
mod pooled_connection;
mod replay_body;
mod request_body;
mod resolver;
mod runtime_thread;
mod shared_connections;
mod small_frames;
mod small_write;
mod tasks;
#[cfg(feature = "tls")]
mod tls;
#[cfg(feature = "tls")]
mod tls_files;
mod tls_options;
mod token_file;
mod unresponsive_hosts;
mod upgraded;
mod upload;
#[cfg(feature = "tls")]
mod verifier;
#[cfg(feature = "web")]
mod web_client;
mod windows;

pub use address::Address;
pub use bounded_file::{read_bounded, read_token};
pub use chunk::Chunk;
pub use connect::ConnectError;
pub(crate) use connect::cause_of_connect_error;
pub(crate) use connect::{is_refusal, open};
#[cfg(feature = "tls")]
pub use crypto::crypto_provider;
pub(crate) use dialer::TCP_SILENCE_MAX;
pub use dialer::{Dialer, Memory, MemoryListener, memory};
pub use dialer::{KEEPALIVE_IDLE, Stream};
pub use discard_body::discard;
pub use file_version::FileVersion;
pub(crate) use header_scan::{GRPC_STATUS, is_subscription};
pub use header_scan::{find_header, has_header, is_grpc, remove_header};
pub use http2_io::Http2Io;
pub(crate) use hyper_error::hyper_error;
pub use knock::knock;
pub(crate) use knock::knock_by_name;
pub(crate) use pool::Peer;
pub use pool::Pool;
pub(crate) use pool_settings::Ping;
pub use pool_settings::{Bounds, PoolSettings, Protocol};
pub use pooled_connection::{PooledConnection, SendError};
pub use replay_body::ReplayBody;
pub use request_body::RequestBody;
pub(crate) use resolver::{LOOKUP_TIMEOUT, Resolver};
pub use small_write::poll_write_joined;
pub(crate) use tasks::Tasks;
#[cfg(feature = "tls")]
pub use tls::Tls;
#[cfg(feature = "check")]
pub(crate) use tls::versions;
#[cfg(feature = "tls")]
pub(crate) use tls::{signature_methods, spiffe_id};
pub use tls_options::TlsOptions;
pub use token_file::TokenFile;
pub(crate) use unresponsive_hosts::is_unresponsive;
pub use upgraded::UpgradedStream;
pub(crate) use upload::Upload;
pub use upload::UploadStalled;
#[cfg(feature = "check")]
pub(crate) use verifier::Verifier;
#[cfg(feature = "web")]
pub use web_client::WebClient;
pub use windows::{CONNECTION_WINDOW, REQUEST_WINDOW};
