//! Starts the sidecar, registers the application, and stops without losing requests.

pub(crate) mod registration;
pub(crate) mod start;
pub(crate) mod stop;
