//! What the judge of `callboard_diagnosis::problems` needs on a node: the health of the catalog
//! from the registry, and a cache of its last result.

mod cache;
mod catalog_health;

pub use cache::ProblemCache;
pub use catalog_health::{catalog_health, check_conditions};
