//! Decides what is alive: the status of checks, and the end of sessions.
//!
//! [`check`] runs probes and takes heartbeats, and [`session`] takes renewals. Both keep TTL timers
//! in the leader's memory. A process can also hold a *presence*, a request that stays open: when
//! that ends, [`presence_loss`] expires its checks and sessions without waiting for their TTLs.

pub mod check;
mod presence;
pub mod presence_loss;
pub mod session;
