//! Several datacenters.

mod links;
