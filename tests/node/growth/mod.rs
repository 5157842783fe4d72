//! The benchmark of growth: the CPU time of every route, command and interface, in a registry of a
//! usual size and in one of ten times that, with access control on.
//!
//! It fails where the time grows faster than the input and the output together. The cases come from
//! the product's own lists, or from tests that fail for a missing one, so none is forgotten.
//!
//! | Module | Job |
//! | --- | --- |
//! | `routes`, `commands`, `dns`, `xds`, `sdk`, `sidecar` | the cases of an interface |
//! | `shapes` | the cases in which the request itself grows |
//! | `rows`, `callee` | fill the registry; add a service that grows too |
//! | `meter`, `verdict` | measure; judge |

mod callee;
mod commands;
mod dns;
mod meter;
mod routes;
mod rows;
mod sdk;
mod shapes;
mod sidecar;
mod verdict;
mod xds;
