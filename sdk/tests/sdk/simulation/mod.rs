//! Balancing policies on simulated clients and servers: deterministic, without sockets, in virtual
//! time.

mod bounded;
mod policies;
mod world;
