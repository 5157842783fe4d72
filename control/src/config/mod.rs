//! Settings of the agent: flags over environment over files over defaults.
//!
//! `file` and `sections` declare the keys of a configuration file (JSON, HCL or TOML, with Consul's
//! names), `schema` checks a file against them, `sources` reads and merges the files. `resolve`
//! validates the result and builds the [`Config`]; one file per section (`acl`, `cluster`, `net`,
//! …) holds the validated settings. Only `server` and the command line use this module.

mod acl;
mod adjust;
mod auto_encrypt;
mod cluster;
mod connect;
mod default_address;
mod definitions;
mod dns;
mod environment;
mod error;
mod file;
mod flags;
mod history;
mod host;
mod ignored_variables;
mod image;
mod limits;
mod load;
mod log;
mod merge;
mod net;
mod node_ports;
mod old_keys;
mod parse;
#[cfg(test)]
mod reference_tests;
mod resolve;
mod restart;
mod schema;
mod sections;
mod settings;
mod single;
mod sources;
mod telemetry;
mod template;
#[cfg(test)]
mod tests;
mod tls;
mod wan;
mod watches;

pub use acl::AclConfig;
pub use auto_encrypt::AutoEncryptSettings;
pub use cluster::ClusterSettings;
pub use connect::{CaConfig, ConnectSettings};
pub use definitions::Definitions;
pub use dns::{DnsConfig, SoaConfig};
pub use error::{ConfigError, Origin};
pub use flags::AgentFlags;
pub(crate) use image::is_in_image;
pub use limits::{HttpSettings, LimitSettings, QuerySettings, RateMode, RequestRates};
pub use log::{LogFile, LogSettings, SyslogSettings, parse_level};
pub use net::{Address, NetSettings, PortRange, SocketRights};
pub use node_ports::Opening;
pub use settings::Config;
pub use telemetry::TelemetrySettings;
pub use tls::{TlsInterface, TlsSettings, TlsVersion};
pub use wan::WanSettings;
