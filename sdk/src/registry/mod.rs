//! The client of the registry's HTTP API: which server is used, how requests are sent, and what
//! responses mean.
//!
//! [`Transport`] holds the servers and the connections. It sends a request to the best server and
//! then to the others (`failover`), opens streams (`streaming`) and keeps the token current
//! (`token_renewal`). `server_ranking` orders the servers, `connection_limits` bounds the
//! connections and `server_identity` tells what a server understands.
//!
//! [`Api`] adds what the client's settings say and decodes responses.
//! [`RegistryHandle`] is used by locks, watches and registrations: the API, the limits and the
//! shutdown of the client. `presence` lets the registry notice the end of the process.

mod api;
mod api_request;
mod connection_limits;
mod failover;
mod handle;
mod http2_detection;
mod kv;
mod line_stream;
pub(crate) mod login;
mod own_clock;
mod presence;
mod round_trip;
mod server_identity;
mod server_ranking;
mod servers;
mod sessions;
mod streamed_response;
mod streaming;
mod token_renewal;
mod transport;

pub use api::Read;
pub(crate) use api::{Api, ApiSettings, decode, encode, parse_json, read_meta, response_meta};
pub use api_request::ApiResponse;
pub(crate) use api_request::Idempotency;
pub(crate) use handle::{Owner, RegistryHandle, RegistrySettings};
pub use kv::{KvPut, KvRemove};
pub(crate) use kv::{kv_path, stored_key};
pub(crate) use line_stream::{LineStream, QueryResponse};
pub(crate) use own_clock::{host_name, is_clock_right, wrong_clock};
pub(crate) use presence::{HeldPresence, Presence, PresenceId};
pub use streamed_response::StreamedResponse;
pub(crate) use transport::{Transport, TransportSettings};
