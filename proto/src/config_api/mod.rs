//! The bodies of Consul's HTTP API that show config entries. Their public paths are in
//! [`api`](crate::api).

pub mod config;
#[cfg(feature = "server")]
pub mod gateway;
pub mod intention;
mod intention_fields;
