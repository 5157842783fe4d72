//! What a client agent without a copy of the registry knows of the servers that feed it.
//!
//! `state` is what it has received and still wants, `servers` chooses the server, and `stored` keeps
//! across restarts what it needs to find them. `agent/observer` sends the `message`s.

pub(crate) mod message;
pub(crate) mod servers;
pub(crate) mod state;
pub(crate) mod stored;
