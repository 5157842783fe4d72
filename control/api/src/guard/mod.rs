//! Checks of a request that need no state of the registry.

pub(crate) mod input;
pub(crate) mod limits;
pub(crate) mod pattern_budget;
pub(crate) mod tenancy;
