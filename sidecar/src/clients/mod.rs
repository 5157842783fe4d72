//! The connections of clients: accepting them, detecting their protocol, and closing idle ones.

pub(crate) mod accept;
pub(crate) mod client_io;
pub(crate) mod connection;
mod half_close;
pub(crate) mod interim;
pub(crate) mod proxy_protocol;
