//! What nodes that are not servers ask of servers.

pub(crate) mod forwarding;
pub(crate) mod observer;
mod streamed;
