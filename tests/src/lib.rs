//! The test harness that all suites share. It runs real programs on real sockets.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `binaries` | builds the programs once and returns their paths |
//! | `process` | a child process, killed when the value is dropped |
//! | `node` | a control node on free ports: start, kill, start again |
//! | `change_stream` | a client of change streams that keeps the rows |
//! | `member` | a member of a cluster |
//! | `servers` | three servers, one of which can be cut off |
//! | `http` | a small blocking HTTP/1.1 client, which also sends malformed requests |
//! | `conformance` | the conformance pages, compared with the results of a run |
//! | `description` | the OpenAPI document of a node |
//! | `dns` | a DNS client for UDP and TCP |
//! | `wait` | waiting for a state, with a deadline |
//! | `length` | the running time of a suite |
//! | `namespace` | a network namespace |
//! | `network` | a network namespace with a link that can be cut |
//! | `disk` | a disk that can be made to hang |
//! | `backend` | a small HTTP server as the target of checks |
//! | `failing_service` | a service whose calls fail, and a sidecar that calls it |
//! | `needs` | programs and packages that must be installed |
//!
//! It is blocking and uses the standard library only, because suites read sockets byte by byte.

pub mod backend;
pub mod binaries;
pub mod cargo;
pub mod change_stream;
pub mod conformance;
pub mod description;
pub mod disk;
pub mod dns;
pub mod failing_service;
pub mod http;
pub mod length;
pub mod member;
pub mod namespace;
pub mod needs;
pub mod network;
pub mod node;
pub mod process;
pub mod servers;
pub mod wait;
