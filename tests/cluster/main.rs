//! Tests of several servers and client agents, and of what survives their failures.
//!
//! | Module | Subject |
//! | --- | --- |
//! | `membership`, `default_ports` | forming, joining and leaving a cluster |
//! | `identity` | wrong clusters, copied and lost data directories, a lost majority |
//! | `leader_failure` | leaders that hang, lose their disk or their quorum, or are stopped |
//! | `durability`, `linear` | acknowledged writes are kept, in one order |
//! | `client_agent`, `local_state`, `owners` | reads at a client agent; the services of a host |
//! | `dead_instances`, `full_host` | TTLs at bad moments; draining a host whose disk is full |
//! | `decisions` | an operator's drain, maintenance and weight |
//! | `events`, `coordinates` | user events and network coordinates |
//! | `node_port`, `readable_secrets` | the RPC port; the secrets of tokens |
//! | `size` | large snapshots and files, the quota, the cost of a change among many rows |
//! | `upgrade` | data and clusters of released versions |

mod client_agent;
mod coordinates;
mod dead_instances;
mod decisions;
mod default_ports;
mod durability;
mod events;
mod full_host;
mod identity;
mod leader_failure;
mod linear;
mod local_state;
mod membership;
mod node_port;
mod owners;
mod readable_secrets;
mod size;
mod upgrade;
