//! Chooses the node that responds to a request, and passes the request on.

pub(crate) mod bridge;
pub(crate) mod catch_up;
pub(crate) mod consul;
pub(crate) mod copy_read;
pub(crate) mod destination;
pub(crate) mod forward;
mod given_up;
pub(crate) mod heartbeat;
mod home_index;
pub(crate) mod moving;
pub(crate) mod server_read;
pub(crate) mod translate;
