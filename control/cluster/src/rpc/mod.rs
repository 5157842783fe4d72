//! Internal requests between control nodes: HTTP with postcard bodies, on a port of their own.
//! Servers use HTTP/1.1, so that heartbeats never wait behind log entries; client agents HTTP/2, so
//! that many requests share a connection.
//!
//! | Path | Content | Who may send it |
//! | --- | --- | --- |
//! | `/internal/raft/…` | a Raft message | servers |
//! | `/internal/checkpoint` | a whole registry state, streamed | servers |
//! | `/internal/compare` | the hash of a registry, or the finding that it differs | servers |
//! | `/internal/begin` | the promise to start a cluster with a list of servers and no other | servers |
//! | `/internal/write/…` | a log entry for the leader of a term to write | servers and client agents |
//! | `/internal/barrier` | the log index that a read must wait for | servers and client agents |
//! | `/internal/errand` | a request that only the leader can execute | servers; client agents for their own checks |
//! | `/internal/presence` | the same, for requests that concern a presence | as above |
//! | `/internal/excerpt` | what a client agent knows of the registry | client agents |
//! | `/internal/lookup` | a DNS name that a client looks up at an agent | client agents |
//! | `/internal/access` | the access control settings of a node | servers and client agents |
//! | `/internal/http/…` | an HTTP request that a client sent to an agent | client agents |
//! | `/envoy.service.discovery.v3.…` | an xDS stream that a client opened at an agent | client agents |
//! | `/internal/certificate` | a request for the certificate of a client agent | callers with the gossip key and `node:write` |
//! | `/internal/quorum` | which voters respond | servers and client agents |
//! | `/internal/gossip` | the gossip address of a node | servers and client agents |
//!
//! With TLS and `verify_server_hostname`, a server is a caller whose certificate has the servers'
//! name. Otherwise nothing tells servers and client agents apart, except that a client agent says
//! what it is. With access control, the writes of client agents are checked by the token that comes
//! with them.

pub(crate) mod access_control;
pub(crate) mod caller;
pub(crate) mod certificate_issuer;
mod client;
mod convert;
pub(crate) mod detour;
pub(crate) mod leader_memory;
mod multiplexed;
mod pooled;
pub(crate) mod server_info;
pub(crate) mod tls;
mod wire;

pub(crate) use client::{Lane, PeerAddress, RpcClient, RpcError, add_token, message, successful};
pub use tls::RpcTls;
pub(crate) use wire::{
    AGENT, CommittedWrite, FOR_LEADER, InitialVoter, LOG_INDEX, LeaderRequest, LeaderResponse,
    LeaderResult, NO_QUORUM, PARTIES, Parties, ReadGuarantee, RequestError, TOKEN, decode,
    decode_result, encode, encode_result,
};
