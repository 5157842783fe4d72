//! Tests of several servers and client agents, and of what survives their failures.
//!
//! | Module | Subject |
//! | --- | --- |
//! | `membership`, `join_command`, `default_ports`, `default_address` | forming, joining and leaving a cluster |
//! | `identity` | wrong clusters, copied and lost data directories, a lost majority |
//! | `repairs`, `half_network` | what an operator does to a damaged cluster; cuts between some hosts |
//! | `leader_failure` | leaders that hang, lose their disk or their quorum, or are stopped |
//! | `pauses`, `renamed` | servers that wake from a pause, or return under other names |
//! | `durability`, `linear` | acknowledged writes are kept, in one order |
//! | `client_agent`, `local_state`, `owners` | reads at a client agent; the services of a host |
//! | `dead_instances`, `full_host` | TTLs at bad moments; draining a host whose disk is full |
//! | `cut_off`, `agent_cache` | clients of a server without a leader; a client agent without servers |
//! | `readiness`, `open_files` | the start under an orchestrator; more connections than descriptors |
//! | `disclosure` | gossip keys and xDS addresses, which only permitted callers get |
//! | `gossip_key` | starts that are refused without a secret; the key on the port between nodes |
//! | `decisions` | an operator's drain, maintenance and weight |
//! | `events`, `coordinates` | user events and network coordinates |
//! | `node_port`, `node_tls`, `readable_secrets` | the RPC port, and turning on its TLS; the secrets of tokens |
//! | `expensive_writes` | the largest bodies of all routes, which must not depose the leader |
//! | `undisturbed` | large reads, restarts and planned stops, which clients must not notice |
//! | `size` | large snapshots and files, the quota, the cost of a change among many rows |
//! | `datacenters` | several linked clusters |
//! | `stored`, `upgrade` | what each release has stored; clusters with the last release |

mod agent_cache;
mod audit_log;
mod auto_encrypt;
mod client_agent;
mod coordinates;
mod cut_off;
mod datacenters;
mod dead_instances;
mod decisions;
mod default_address;
mod default_ports;
mod disclosure;
mod durability;
mod events;
mod expensive_writes;
// Only Linux can change the limits of another process.
#[cfg(target_os = "linux")]
mod full_host;
mod gossip_key;
mod half_network;
mod history;
mod identity;
mod join_command;
mod leader_failure;
mod linear;
mod local_state;
mod lock_delay;
mod membership;
mod node_port;
mod node_tls;
mod open_files;
mod owners;
mod pauses;
mod phases;
mod planned_changes;
mod readable_secrets;
mod readiness;
mod refused_agents;
mod renamed;
mod repairs;
mod restore;
mod size;
mod stored;
mod undisturbed;
mod upgrade;
mod wrong_clock;
mod xds_host_names;
mod xds_stream;
