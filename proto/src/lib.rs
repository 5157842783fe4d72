//! The data model of Callboard and the formats that its parts exchange.
//!
//! No module here does I/O, reads a clock or uses random numbers. The modules:
//!
//! - rows as the registry stores them: [`name`], [`index`], [`node`], [`instance`], [`check`],
//!   [`definition`], [`kv`], [`session`], [`text`];
//! - [`prepared`]: prepared queries; [`site`]: the hosts and the services that run on them;
//! - [`config_entry`]: the rules by which clients reach services; [`intention`]: which intention
//!   applies to a call;
//! - [`enforce`]: intentions as conditions on requests, for every enforcer;
//! - [`good_calls`]: what a route usually gives, which callers and the leader learn alike;
//! - [`coordinate`]: network coordinates and distances of nodes;
//! - [`acl`]: access control: resources, rules, and how they are evaluated;
//! - [`api`]: Consul's HTTP API: query parameters, headers and bodies, exactly as clients know
//!   them;
//! - [`browser`]: which requests of browsers a port without tokens refuses;
//! - [`conceal`]: URLs and routes without what may be a secret;
//! - [`duration`]: durations in Go's notation; [`backoff`]: pauses between attempts;
//! - [`rfc3339`]: times as text;
//! - [`encoding`]: the text of a file; [`spelling`]: the name that a misspelt one means;
//! - [`filter`]: the `?filter=` language;
//! - [`hcl`]: the language of configuration files and rules;
//! - [`subdomain`]: the grammar of names such as `v1.web.service.consul`;
//! - [`dns`]: from a DNS question to its records.
//!
//! The same structs serve both sides: a control node writes what the SDK reads. Without the feature
//! `server`, which is on by default, the modules that only a control node needs are left out.

#[cfg(feature = "server")]
pub mod acl;
pub mod api;
pub mod backoff;
#[cfg(feature = "server")]
pub mod bridge;
pub mod browser;
pub mod check;
pub mod check_type;
pub mod clock;
pub mod conceal;
pub mod condition;
mod config_api;
pub mod config_entry;
pub mod coordinate;
pub mod definition;
#[cfg(feature = "server")]
pub mod dns;
pub mod duration;
pub mod encoding;
pub mod enforce;
mod escape;
pub mod filter;
pub mod good_calls;
#[cfg(feature = "server")]
pub mod hcl;
pub mod histogram;
pub mod http2;
pub mod index;
pub mod instance;
pub mod intention;
pub mod json;
pub mod keeper;
pub mod kv;
pub mod name;
pub mod node;
pub mod ports;
pub mod position;
#[cfg(feature = "server")]
pub mod prepared;
pub mod prometheus;
#[cfg(feature = "rfc3339")]
pub mod rfc3339;
#[cfg(feature = "schema")]
mod schema;
pub mod session;
#[cfg(feature = "server")]
pub mod site;
pub mod spelling;
pub mod subdomain;
pub mod text;
pub mod text_facts;

pub use check::{Check, CheckStatus};
pub use config_entry::spill;
pub use definition::CheckDefinition;
pub use index::Index;
pub use instance::Instance;
pub use name::{CheckId, InstanceId, NodeName, ServiceName};
pub use node::Node;
