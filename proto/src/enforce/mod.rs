//! The one set of rules by which the SDK, the sidecar and Envoy admit the requests of other
//! services.
//!
//! [`decisions`] converts intentions into conditions that are simple enough to mean the same
//! everywhere. The SDK evaluates them, and the xDS server translates them for Envoy. Both prepare a
//! request first, as [`IncomingHttp`] and [`normal_path`] describe.

mod condition;
mod decision;
mod incoming_http;
mod path;

pub use condition::{Comparison, Condition, Part, PathReadings, check_permission};
pub use decision::{Decision, decisions, requires_jwt};
pub use incoming_http::{EscapedSlashes, IncomingHttp, Underscores};
pub use path::normal_path;
