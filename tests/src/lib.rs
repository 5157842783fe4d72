//! The test harness that all suites and benchmarks share. It runs real binaries on real sockets.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `binaries`, `cargo` | builds the programs once and returns their paths; cargo commands |
//! | `process` | a child process, killed when the value is dropped |
//! | `node` | a control node on free ports: start, kill, start again |
//! | `consul` | a real Consul agent |
//! | `change_stream` | a client of change streams that keeps the rows |
//! | `change_cost` | the CPU time of one change among many rows |
//! | `member` | a member of a cluster |
//! | `servers` | three servers, one of which can be cut off |
//! | `datacenter` | linked datacenters |
//! | `http` | a small blocking HTTP/1.1 client, which also sends malformed requests |
//! | `conformance` | the conformance pages, compared with the results of a run |
//! | `description` | the OpenAPI document of a node |
//! | `dns` | a DNS client for UDP and TCP |
//! | `wait` | waiting for a state, with a deadline |
//! | `stop` | ends the threads of a test, also when it fails |
//! | `length` | the running time of a suite |
//! | `namespace` | a network namespace |
//! | `network` | a network namespace with a link that can be cut |
//! | `lan` | several such hosts, with a firewall between any two |
//! | `delay` | a relay that makes a server seem far away |
//! | `disk` | a disk that can be made to hang |
//! | `backend` | a small HTTP server as the target of checks |
//! | `failing_service` | a service whose calls fail, and a sidecar that calls it |
//! | `silent_host` | an address that neither accepts nor refuses connections |
//! | `problems` | looks for a problem in every place that lists them |
//! | `needs`, `tools` | what a test requires of the machine; the software that is installed for it |
//! | `port`, `seed`, `tls` | free ports, the seed of randomized tests, certificates |
//! | `stored` | the releases, and fixtures of what they have stored |
//! | `sources` | the files of the workspace |
//! | `manual` | the chapters of the manual, and the tests of its Rust examples |
//! | `sdk_project` | a new Cargo project with the SDK's first example |
//! | `usage` | memory and CPU time of a process |
//!
//! It is blocking, because suites read sockets byte by byte.

pub mod backend;
pub mod binaries;
pub mod cargo;
pub mod change_cost;
pub mod change_stream;
pub mod conformance;
pub mod consul;
pub mod datacenter;
pub mod delay;
pub mod description;
pub mod disk;
pub mod dns;
pub mod failing_service;
pub mod http;
pub mod lan;
pub mod length;
pub mod manual;
pub mod member;
pub mod metrics;
pub mod namespace;
pub mod needs;
pub mod network;
pub mod node;
pub mod port;
pub mod problems;
pub mod process;
pub mod samples;
pub mod sdk_project;
pub mod seed;
pub mod servers;
pub mod silent_host;
pub mod sources;
pub mod stop;
pub mod stored;
pub mod tls;
pub mod tools;
pub mod usage;
pub mod wait;
