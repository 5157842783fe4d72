//! Clusters with the real programs of the last release. `cargo verify long upgrade` builds these
//! and runs the tests.

mod datacenters;
mod mixed;
mod problems;
mod releases;
mod rolling;
