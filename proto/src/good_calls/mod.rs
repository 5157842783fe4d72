//! One question for alarms and releases: do callers still get good responses in time?
//!
//! A call is *good* if it has the outcome that its route usually gives, within the route's bound of
//! time. `usual` learns both, at each reporter and at the leader. `comparison` says whether fewer
//! calls are good than in a reference. Everything here is pure.

mod comparison;
mod histogram;
mod usual;

pub use comparison::{CERTAIN, Comparison, LIKELY, MARGIN, Share};
pub use histogram::Histogram;
pub use usual::{BOUND_MS, Outcomes, TOLERANCE, USUAL_CALLS, Usual, UsualTimes};
