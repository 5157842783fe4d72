//! Guarantees of the architecture, checked on one control node.
//!
//! `change_streams` covers reads that do not end, `recent_changes` the change log, `server` other
//! reads, writes and DNS; `blocking` blocking queries on every endpoint; `http2` many of them on
//! one connection; `sessions` locks; `transactions` and `snapshots` what their names say;
//! `entries_and_events` config entries, slots, events and proxies; `consul_clients` what other
//! programs rely on; `every_route` the types, headers and defaults that clients expect on all
//! routes; `metrics`, `health_checks` and `troubleshooting` their documentation; `mistakes`
//! misspelt fields and unknown datacenters; `updated_responses` responses that are made from
//! earlier ones.

mod blocking;
mod change_streams;
mod consul_clients;
mod entries_and_events;
mod every_route;
mod health_checks;
mod http2;
mod metrics;
mod mistakes;
mod outage;
mod recent_changes;
mod server;
mod sessions;
mod snapshots;
mod stalled_readers;
mod synonyms;
mod transactions;
mod troubleshooting;
mod updated_responses;
