//! Several datacenters.

mod copies;
mod links;
mod outages;
mod primary;
