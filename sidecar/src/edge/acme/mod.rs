//! Gets and renews the certificates of an edge by ACME (RFC 8555), with the HTTP challenge.
//!
//! Edges of one name share one state in the registry: the account, the certificates, the orders
//! under way and the times of the next attempts. So any edge can continue where another stopped.
//!
//! | File | Job |
//! | --- | --- |
//! | `follower` | follows that state, and starts the rest |
//! | `served` | what the ports take from it: certificates, and the response to a challenge |
//! | `schedule` | what is due, and when to try again |
//! | `renewer` | the task that claims what is due, and stores the result |
//! | `shared_state` | changes that state by check-and-set |
//! | `authority`, `transport` | the steps of an order; the requests to the CA |

mod authority;
mod follower;
mod renewer;
mod schedule;
mod served;
mod shared_state;
mod transport;

pub(crate) use follower::Acme;
pub(crate) use served::Served;
