//! Handlers, one directory or file per family of paths. Each declares its routes as `ROUTES`, which
//! `route_table` lists.

pub(crate) mod acl;
pub(crate) mod acme;
pub(crate) mod agent;
pub(crate) mod catalog;
pub(crate) mod changes;
pub(crate) mod config_entry;
pub(crate) mod config_plan;
pub(crate) mod connect;
pub(crate) mod coordinate;
pub(crate) mod decisions;
pub(crate) mod enforcement;
pub(crate) mod event;
pub(crate) mod gateway;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod kv;
pub(crate) mod operator;
pub(crate) mod problems;
pub(crate) mod prometheus;
pub(crate) mod query;
pub(crate) mod release;
pub(crate) mod resolve;
pub(crate) mod session;
pub(crate) mod site;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod traffic;
pub(crate) mod txn;
pub(crate) mod ui;
mod version_shown;
pub(crate) mod xds;
