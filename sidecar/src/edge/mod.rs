//! The edge: the ports at which a sidecar accepts traffic from outside.
//!
//! `plan` says which ports there are, from the settings or from an `ingress_entry`. `rules` is what
//! one port does with the plan. A client passes these steps, and is then a caller like any other:
//!
//! 1. `handshake` finds its address, counts its connection, and agrees on TLS with one of the
//!    `certificates`, which `certificate_files` reads and `certificate_chain` completes, or
//!    which `acme` gets from a CA.
//! 2. `admission` takes each request: `path` normalizes it, `routes` finds its service, and
//!    `forwarded` tells that service who calls. Otherwise there is a `refusal`.
//! 3. `concealment` removes what only the inside may know from the response, and what only the
//!    inside may say from the request.
//! 4. `compression` decides whether the response is compressed.

pub(crate) mod acme;
pub(crate) mod admission;
mod certificate_chain;
mod certificate_files;
pub(crate) mod certificates;
pub(crate) mod compression;
pub(crate) mod concealment;
mod forwarded;
pub(crate) mod handshake;
pub(crate) mod ingress_entry;
mod path;
pub(crate) mod plan;
pub(crate) mod refusal;
mod refusal_log;
mod requested_host;
mod routes;
pub(crate) mod rules;
pub(crate) mod status;
