//! Adapters for `tower`: [`HttpService`] is a tower service, and layers balance or measure other
//! services.
//!
//! [`BalanceLayer`] balances over services that a maker builds per endpoint, [`Discovery`] feeds
//! tower's own balancers, and [`FlightLayer`] counts the requests of a server. A [`HashKey`] in
//! the extensions of a request gives it its key, with every adapter for HTTP.

#[cfg(feature = "tower")]
mod balance_layer;
#[cfg(feature = "tower")]
mod discover;
#[cfg(feature = "tower")]
mod flight_layer;
#[cfg(any(feature = "tower", feature = "reqwest"))]
mod held_body;
#[cfg(feature = "tower")]
mod message_kinds;

#[cfg(feature = "tower")]
pub use balance_layer::{BalanceLayer, Balanced};
#[cfg(feature = "tower")]
pub use discover::Discovery;
#[cfg(feature = "tower")]
pub use flight_layer::{Flight, FlightLayer};
#[cfg(any(feature = "tower", feature = "reqwest"))]
pub use held_body::{HeldBody, Hold};
#[cfg(feature = "tower")]
pub use message_kinds::{Bodies, Cloned, CopyRequest, HttpRequests, Keep, Once, Whole};

// The examples name it here too.
#[doc(no_inline)]
pub use crate::call::HttpService;
pub use crate::call::plan::HashKey;
