//! The settings of a sidecar.
//!
//! Flags override the environment, which overrides the file, which overrides the defaults. Each
//! setting is declared once, in a `table` of `layer`. `flags` and `file` read such layers,
//! `settings`, `upstream`, `calls` and `edge` hold the result, and `extended` the settings that are
//! added to it. The whole [`Config`] is only used to start things; the path of a request gets the
//! small structs.

mod acme;
mod address;
mod calls;
mod check;
mod edge;
mod edge_flags;
mod extended;
mod file;
mod flags;
mod inbound;
mod layer;
mod load;
mod log;
mod pod;
mod redirect;
mod route;
mod selection;
mod service;
mod settings;
mod shown;
mod spelling;
mod table;
mod timeouts;
mod to_json;
mod trusted_edge;
mod upstream;
mod upstream_layer;
mod value;

pub(crate) use acme::AcmeConfig;
pub use address::ListenAddress;
pub use calls::{CallConfig, EjectionConfig};
pub(crate) use check::check;
pub use edge::EdgeConfig;
pub use edge_flags::EdgeFlags;
pub use extended::ExtendedConfig;
pub use flags::Flags;
pub use log::{LogConfig, LogFormat, LoggedRequests};
pub use redirect::RedirectConfig;
pub(crate) use redirect::RedirectTarget;
pub(crate) use route::is_host_name;
pub use route::{HostPattern, RouteConfig, RouteMatch};
pub use selection::Selection;
pub use settings::{
    CallerConfig, Config, ControlConfig, InboundConfig, OutboundConfig, PodConfig, ServiceConfig,
    Timeouts,
};
pub(crate) use spelling::nearest;
pub use trusted_edge::TrustedEdge;
pub use upstream::{Hash, HashBy, Policy, Protocol, UpstreamConfig, UpstreamTls};
pub use value::ProxyProtocol;
