//! The settings of an Envoy in the mesh, from its registration and the config entries. Used by xDS
//! and `connect envoy`.
//!
//! No setting is dropped silently: it takes effect, or is reported as ignored, or, if it may
//! protect traffic, closes that traffic. `fields` tracks what has been read, `settings` reads a
//! proxy, and `tls` the `mesh` entry.

mod fields;
mod settings;
mod tls;

pub use settings::{Entries, ExposedPath, ProxySettings, Socket, UpstreamSettings};
pub use tls::{MeshTls, TlsLimits, TlsVersion};
