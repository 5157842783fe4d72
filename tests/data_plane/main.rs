//! Tests of the SDK and the sidecar with real control nodes.
//!
//! | Module | Subject |
//! | --- | --- |
//! | `contract` | the same cases against the testing kit, a control node, Consul and an external server |
//! | `application`, `examples`, `shards`, `traces` | applications with the SDK |
//! | `sidecar`, `replacement` | applications with a sidecar; sidecars that are replaced under load |
//! | `local_application`, `rate_limits` | checks, signals and rate limits of the application beside a sidecar |
//! | `grpc_go` | clients of grpc-go that share a sidecar's connection |
//! | `harmless_checks` | what TCP checks do to MariaDB, and to a busy server |
//! | `last_instance` | the drain of the only instance behind an inbound port |
//! | `one_command` | `run` with chosen ports, callers without a port, outside services, and a start that waits |
//! | `login`, `pod` | logins, the hooks of a pod, and what the sidecar takes from one |
//! | `certificate_files`, `https_collector` | TLS files that are replaced; spans over TLS |
//! | `edge`, `visitors` | an edge with its entry and its problems; with Chromium, Express and a crowd |
//! | `acme` | edges that get their certificates from Pebble, a CA for tests |
//! | `diagnosis` | incidents and harmless events in a chain of services, and the problems that they raise |
//! | `upstreams` | the sidecar's upstreams: selection, rules, long connections, reloads |
//! | `intentions` | the same verdicts from SDK, sidecar and Envoy; denials of open streams |
//! | `unenforced` | intentions and rate limits for services that cannot enforce them |
//! | `stranger` | the ports of every start in the manual, tried from another host and as a web page |
//! | `matrix` | each way to call with each feature |
//! | `mesh_calls` | how SDK, sidecar, Envoy, Traefik and Consul's proxy find and call each other in the mesh |
//! | `release` | guarded releases under calls |
//! | `release_course` | how releases end with bad versions, few calls or no reports; the manual's scripts |
//! | `failover` | both with three servers whose leader is killed |
//! | `cold_start` | clients that start while the registry is unreachable |
//! | `silence` | instances that the registry hears nothing from: a lost node, a lost host, a move |
//! | `plain_proxy` | generated worlds, in which no client may do worse than with HAProxy |
//! | `presence`, `chaos` | killed processes; faults in sequence under constant load |

mod acme;
mod application;
mod busy_application;
mod certificate_files;
mod chaos;
mod cold_start;
mod contract;
mod diagnosis;
mod docker;
mod edge;
mod examples;
mod failover;
mod grpc_go;
mod harmless_checks;
mod https_collector;
mod intentions;
mod last_instance;
mod live_settings;
mod local_application;
mod login;
mod matrix;
mod mesh_calls;
mod one_command;
mod plain_proxy;
mod pod;
mod presence;
mod rate_limits;
mod release;
mod release_course;
mod release_nomad;
mod release_steering;
mod replacement;
mod shards;
mod sidecar;
mod silence;
mod stranger;
mod traces;
mod unenforced;
mod upstreams;
mod visitors;
mod wrong_clock;
