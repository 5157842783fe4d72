//! Several datacenters.

mod copies;
mod links;
