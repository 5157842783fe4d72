//! The benchmark of growth: the CPU time of every route and every command, in a registry of a usual
//! size and in one of ten times that, with access control on.
//!
//! It fails where the time grows faster than the input and the output together. `routes` and
//! `commands` take their lists from tests that fail for a missing one, so none is forgotten. `shapes`
//! has the cases in which the request itself grows. `rows` fills the registry, and `verdict` judges.

mod commands;
mod routes;
mod rows;
mod shapes;
mod verdict;
