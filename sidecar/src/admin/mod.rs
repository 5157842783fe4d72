//! The admin port: readiness, liveness and metrics for operators, user events for the local
//! application.

pub(crate) mod drain;
mod events;
mod response;
mod server;
mod state;

pub(crate) use events::Events;
pub(crate) use server::Admin;
