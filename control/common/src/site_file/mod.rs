//! The file that describes a site, `site.toml`. A server reads it to apply it, and the command line
//! to name its mistakes and changes.
//!
//! `keys` declares its tables, and `read` turns them into a description. `lines` finds the line of
//! a key, and `ports` the fixed ports of a unit. `names` has the forms of names.

mod keys;
mod lines;
pub mod names;
mod ports;
mod read;
#[cfg(test)]
mod tests;

pub use keys::{DERIVED_SETTINGS, EdgeKeys, ServiceKeys};
pub use lines::{Lines, Mistake};
pub use ports::{application_ports, fixed_ports, has_fixed_names, has_privileged_port};
pub use read::{SITE_BYTES_MAX, SiteFile, section_of};
