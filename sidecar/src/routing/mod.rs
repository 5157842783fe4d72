//! Where a request goes: to the service that it names, or to the local application.

pub(crate) mod inbound;
pub(crate) mod listener_target;
mod naming;
pub(crate) mod outbound;
