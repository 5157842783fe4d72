//! Registering an instance, keeping the registration correct, and leaving without losing a call.
//!
//! A registration is a desired state that a task reconciles for as long as its guard lives: it
//! sends heartbeats and registers again when the registry has lost or changed the instance.
//! `reconcile_plan` decides what is due and is pure; `reconcile` is the task, on its own thread
//! that also detects when the application's runtime is stuck (`runtime_watchdog`). `identity`
//! settles ID and address. [`Registered`] is the guard; [`InFlight`] counts and measures requests.

mod attributes;
pub(crate) mod drain_gate;
mod environment;
pub(crate) mod finding;
mod grpc_messages;
mod identity;
mod in_flight;
mod in_process_check;
mod mark;
mod observed_state;
mod own_instance;
mod own_row;
mod patience;
pub(crate) mod quiet_stream;
mod reconcile;
mod reconcile_plan;
mod register;
pub(crate) mod registered;
mod runtime_watchdog;
pub(crate) mod service;
mod service_quality;
mod start_time;
mod state;

pub(crate) use finding::Finding;
pub use in_flight::{InFlight, InFlightRequest};
pub use in_process_check::InProcessCheck;
pub(crate) use own_instance::OwnInstance;
#[cfg(feature = "axum")]
pub(crate) use patience::Patience;
pub(crate) use register::{RegistrationContext, register};
pub use registered::Drained;
pub(crate) use registered::{Drain, Registered};
pub(crate) use service::Service;
pub use service_quality::Quality;
pub use state::{Phase, RegistrationState};

#[cfg(feature = "axum")]
pub(crate) use drain_gate::DrainGate;
pub(crate) use mark::{Mark, OwnMarks};
#[cfg(feature = "axum")]
pub(crate) use quiet_stream::{QUIET_AFTER, QuietStream, time_to_end_streams};
