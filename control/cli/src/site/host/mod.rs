//! `site sync`: makes the units of this host match its part of the description.
//!
//! `node` reads who this host is, and reaches the servers. `unit` makes the files of a service, with
//! its `variables` and one of the `inbound_ports`, and `disk` keeps them. `systemd` starts and stops,
//! and `sync` has the order.

mod disk;
mod inbound_ports;
mod node;
mod sync;
mod systemd;
mod unit;
pub(super) mod variables;

pub(super) use node::{require_root, server_addresses, servers_api, until_ready};
pub(super) use sync::Sync;
pub(super) use systemd::succeed;
