//! A move from Consul: its `row`, and the `keys` in which earlier releases stored it.

mod keys;
mod row;
