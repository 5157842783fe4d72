//! The admin port: readiness, liveness and metrics for operators, user events for the local
//! application.

pub(crate) mod drain;
mod events;
mod live;
mod port;
mod requests;
mod response;
mod server;
mod state;
mod waiting;

pub(crate) use events::Events;
pub(crate) use server::Admin;
pub(crate) use waiting::Waiting;
