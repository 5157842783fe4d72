//! Gets and renews the certificates of an edge by ACME (RFC 8555), with the HTTP challenge.
//!
//! Edges of one name share rows in the registry: one for the account, and one for each host, with
//! its certificate, its order and the time of its next attempt. So any edge can continue where
//! another stopped.
//!
//! | File | Job |
//! | --- | --- |
//! | `machine` | the next step for one host; pure |
//! | `schedule`, `failure` | when a host is due; what an error of the CA means; pure |
//! | `known` | the rows as this edge knows them, and those that the registry has lost; pure |
//! | `renewer` | the tasks that carry out the steps |
//! | `authority`, `transport` | the requests to the CA |
//! | `follower` | follows the rows, keeps the cache, and starts the rest |
//! | `linked` | follows the challenges that other datacenters expect |
//! | `served` | what the ports take from all this: certificates, and the response to a challenge |

mod authority;
mod failure;
mod follower;
mod known;
mod linked;
mod machine;
mod renewer;
mod schedule;
mod served;
#[cfg(test)]
mod simulation;
mod stored;
mod transport;

pub(crate) use follower::Acme;
pub(crate) use served::{Hosts, Served};
