//! Services and checks that an agent finds in files, and registers through its local state: those
//! of its configuration, and those that a Consul agent has left in the data directory.

pub mod config_services;
pub mod consul_data;
