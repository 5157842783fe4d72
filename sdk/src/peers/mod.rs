//! Coordination between the clients of one service, through keys and sessions that any Consul
//! server has.
//!
//! Each client holds one session per service; the registry deletes the session's keys when it ends.
//! A key `callboard/clients/<service>/<n>` gives the client a number, from which
//! [`crate::balance::BalancerSettings::subset`] derives its subset. `client_ordinal` decides and is
//! pure, `client_group` is the task.

mod client_group;
mod client_ordinal;

pub(crate) use client_group::ClientGroup;
