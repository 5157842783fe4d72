//! Tests of one control node through its ports.
//!
//! | Module | Subject |
//! | --- | --- |
//! | `api` | guarantees of the HTTP API and of DNS |
//! | `wire`, `conformance` | exchanges recorded from Consul; the conformance pages |
//! | `acl` | the permissions that each endpoint requires |
//! | `malformed` | invalid requests and files |
//! | `operation`, `configuration` | signals, metrics, configuration files, reloading |
//! | `tls`, `private` | HTTPS; files, settings and requests that other users must not reach |
//! | `mesh` | proxies, their certificates, intentions |
//! | `growth` | the CPU time of every route, command and interface among many rows |

mod acl;
mod api;
mod configuration;
mod conformance;
mod consul_files;
mod growth;
mod image_variables;
mod malformed;
mod mesh;
mod operation;
mod private;
mod service_links;
mod tls;
mod wire;
mod xds;
