//! The settings of a sidecar.
//!
//! Flags override the environment, which overrides the file, which overrides the defaults. Each
//! setting is declared once, in a `table` of `layer`. `flags` and `file` read such layers,
//! `settings`, `upstream`, `calls` and `edge` hold the result, and `reload` says which parts of it
//! can change. The whole [`Config`] is only used to start things; the path of a request gets the
//! small structs.

mod acme;
mod address;
mod calls;
mod check;
mod check_target;
mod edge;
mod edge_flags;
mod file;
mod fixed_name;
mod flags;
mod inbound;
mod layer;
mod load;
mod log;
mod named_port;
mod pod;
mod policy;
mod redirect;
mod reload;
mod route;
mod selection;
mod service;
mod settings;
mod shown;
mod table;
mod timeouts;
mod to_json;
mod trusted_edge;
mod upstream;
mod upstream_layer;
mod upstream_listen;
mod value;

pub(crate) use acme::AcmeConfig;
pub use address::ListenAddress;
pub use calls::{CallConfig, EjectionConfig};
pub(crate) use check::check;
pub(crate) use check_target::is_path;
pub(crate) use edge::EdgeConfig;
pub use edge_flags::EdgeFlags;
pub use flags::Flags;
pub use log::{LogConfig, LogFormat, LoggedRequests};
pub use policy::{Hash, HashBy, Policy};
pub(crate) use redirect::RedirectTarget;
pub(crate) use route::{HostPattern, RouteMatch, is_host_name};
pub(crate) use selection::Selection;
pub(crate) use settings::InboundConfig;
pub use settings::{Config, ControlConfig, OutboundConfig, ServiceConfig, Timeouts};
pub(crate) use trusted_edge::TrustedEdge;
pub(crate) use upstream::UpstreamTls;
pub use upstream::{Protocol, UpstreamConfig};
pub use value::ProxyProtocol;
