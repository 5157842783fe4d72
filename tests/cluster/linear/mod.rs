//! Keys, check-and-set, locks and sessions are linearizable: every request takes effect at one
//! moment between request and response (Herlihy and Wing, 1990), also while the node is killed or
//! the leader of a cluster fails.
//!
//! `checker` decides this for any model and history, and `soundness` tests the checker; `register`
//! and `lock` are the models of a key; `live` records histories of a real node, and `cluster` those
//! of three servers.

mod checker;
mod cluster;
mod live;
mod lock;
mod register;
mod soundness;
