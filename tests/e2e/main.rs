//! End-to-end scenarios with the real programs, as a user runs them.
//!
//! | Module | Scenarios |
//! | --- | --- |
//! | `operation` | first steps, signals, memory, metrics, console |
//! | `configuration` | configuration files, reloading, operator limits |
//! | `tls` | certificates of the HTTPS interface |
//! | `cluster`, `default_ports` | clusters of several nodes |
//! | `identity` | wrong clusters, copied and lost data folders, a lost majority |
//! | `local_state` | services of a host over restarts, mistakes and outages |
//! | `leader_failure` | leaders that hang, lose their disk or their quorum, or are stopped |
//! | `node_port` | callers of the port between nodes that are no nodes |
//! | `events`, `coordinates` | user events and network coordinates in a cluster |
//! | `mesh` | proxies, their certificates, intentions |
//! | `owners` | services of an agent, of applications and of the catalog only on one node |
//! | `decisions` | an operator's drain, maintenance and weight, for each kind of owner |
//! | `packages` | Debian packages and their systemd units |
//! | `private` | files, settings and requests that others must not reach |
//! | `replacement` | sidecars that are replaced under load |
//! | `rolling_upgrade` | from the released program to the present one and back |
//! | `released_services` | services in the data folders of the released program |
//! | `sidecar` | applications without the SDK |
//! | `cold_start` | clients that start while the registry is unreachable |
//! | `examples` | the example programs |
//! | `first_steps`, `secure_cluster` | the commands of documentation pages, run by `shell` |

mod client_agent;
mod cluster;
mod cold_start;
mod configuration;
mod container;
mod coordinates;
mod decisions;
mod default_ports;
mod events;
mod examples;
mod first_steps;
mod fresh_system;
mod identity;
mod leader_failure;
mod local_state;
mod manual;
mod mesh;
mod node_port;
mod operation;
mod owners;
mod packages;
mod private;
mod readable_secrets;
mod released_services;
mod replacement;
mod rolling_upgrade;
mod secure_cluster;
mod shell;
mod sidecar;
mod tls;
