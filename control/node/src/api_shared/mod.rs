//! What the HTTP API shares with its clients, the command line and the bridge: the paths of
//! requests, and the bodies of responses that Consul does not have. No handler belongs here.

pub mod bridge;
pub mod config_plan;
pub mod history;
pub mod target;
