//! The server of the port between nodes. `rpc` lists its paths.

mod answer;
mod applicant;
mod handlers;
mod listener;
mod pass_on;

pub use handlers::RpcHandlers;
pub use listener::RpcServer;
