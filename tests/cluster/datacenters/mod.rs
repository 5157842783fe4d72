//! Several datacenters.

mod copies;
mod links;
mod primary;
