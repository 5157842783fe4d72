//! What nodes that are not servers ask of servers, and what servers check first.

pub(crate) mod access_control;
pub(crate) mod certificate_issuer;
pub(crate) mod forwarding;
pub(crate) mod observer;
